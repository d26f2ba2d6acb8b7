"""The network of a single node."""

from __future__ import annotations

import os

from stormcellar.harness.cluster.local.single_node import leave_network
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.hosts.agent.command import PATH as HOSTS_PATH


def isolate(plan: Plan) -> None:
    """Gives this thread the isolation and the programs that the plan's cluster would give its nodes. Raises
    `ClusterError`."""
    if plan.cluster == "netns":
        leave_network()
        os.environ["PATH"] = os.pathsep.join([*os.get_exec_path(), HOSTS_PATH])
