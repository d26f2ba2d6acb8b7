"""What a cluster on hosts offers, and how its parts are connected."""

import trio

from stormcellar.harness.core.interfaces import cluster as protocols
from stormcellar.harness.core.interfaces.fault import HostNeed
from stormcellar.harness.core.interfaces.servers import DescribesServers
from stormcellar.harness.core.runner.deaths import NotesExits, SeesExits
from tests.support.made_up_hosts import MadeUpHosts

OFFERED = """
    Awaited Cancellation ChangesNodes ClientPartition Clock ControlsNodes Disk Distances Drift Files Kill
    Measured Membership Noting OwnFaults Packets Partition Pause Power Resets Restarted Roles StallsDisks
    Starting StartsSlowly Stop Stress Strobe Timed ArmsSteps ReportsSteps
"""


def test_protocols_are_found():
    cluster = MadeUpHosts(("n1",))
    cluster.system = type("System", (), {"role_names": ()})
    wanted = [getattr(protocols, name) for name in OFFERED.split()]
    wanted += [DescribesServers, NotesExits, SeesExits]
    assert [protocol for protocol in wanted if not isinstance(cluster, protocol)] == []


def test_settings_reach_the_parts():
    cluster = MadeUpHosts(("n1", "n2"), {"wall-prepare": {"env": {"LD_PRELOAD": "clock.so"}}})
    cluster.system = type("System", (), {"authenticates": True})
    cluster.needs, cluster.shared_kernel = frozenset({HostNeed.OWN_CLOCK}), frozenset({"n2"})
    trio.run(cluster.prepare)
    assert [cluster.environment(node) for node in cluster.nodes] == [{}, {"LD_PRELOAD": "clock.so"}]
