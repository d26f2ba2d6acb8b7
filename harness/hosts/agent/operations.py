"""All operations and undo functions of the fault agent: importing these modules fills both tables."""

from __future__ import annotations

from stormcellar.harness.hosts.agent import access, node_dirs  # noqa: F401
from stormcellar.harness.hosts.agent.context import OPERATIONS, UNDOERS
from stormcellar.harness.hosts.agent.faults import (  # noqa: F401
    daemons,
    disconnect,
    disk_full,
    file_corruption,
    kernel_clock,
    netem,
    partition,
    power_loss,
    process_clock,
    reset,
    slow_fsync,
    steps,
    stress,
    units,
)

__all__ = ["OPERATIONS", "UNDOERS"]
