"""Makes a node's disk slow, or stalls it, with the node's tracer.

Not delayed: calls that only fill the page cache (`write`), files opened with O_DIRECT or O_SYNC, io_uring.
"""

from __future__ import annotations

import time
from pathlib import Path

from stormcellar.harness.hosts.agent.context import OPERATIONS, UNDOERS, Context, Value  # noqa: F401
from stormcellar.harness.hosts.agent.faults import disk_full
from stormcellar.harness.hosts.agent.faults.daemons import process_trees
from stormcellar.harness.hosts.agent.monitor import monitor_of
from stormcellar.harness.hosts.agent.tracer import (  # noqa: F401 (earlier releases had them all here)
    ATTACH_LIMIT_S,
    END_LIMIT_S,
    KIND,
    POLL_S,
    Tracer,
    undo,
)
from stormcellar.harness.hosts.agent.tracing.calls import SYNCS as CALLS  # noqa: F401

SLOW = "slow"
"""The key for the nodes with slow disks in the agent's state."""
STALLS, STALL_MS = "stalls", 600_000
"""Only earlier releases used these."""


@OPERATIONS.add("disk-slow")
def slow(context: Context, args: Value) -> Value:
    """Delays each sync of the daemons of `node` by `delay_ms`, until one of them is started again. `traced`:
    their processes. `before_ms`: the duration of a synced write of our own, beside the directory `beside`; -1
    if it fails."""
    node = args["node"]
    own, began = context.state[disk_full.KIND].get(node), time.monotonic()
    refused = disk_full.refusal(Path(args["beside"]).parent if own is None else own.mount)
    before_ms = -1.0 if refused else round((time.monotonic() - began) * 1000, 1)
    monitor_of(context, node).required_tracer().ask("slow", delay_ms=args["delay_ms"])
    context.state[SLOW][node] = True
    return {"traced": _pids(context, node), "before_ms": before_ms}


@OPERATIONS.add("disk-stall")
def stall(context: Context, args: Value) -> Value:
    """Holds every sync of the daemons of `node`, except for the first `spared` ones of each thread."""
    return monitor_of(context, args["node"]).required_tracer().ask("stall", spared=args["spared"])


@OPERATIONS.add("disk-stalled")
def stalled(context: Context, args: Value) -> Value:
    """`held`: the number of syncs of `node` that the stall holds."""
    return monitor_of(context, args["node"]).required_tracer().ask("stalled")


@OPERATIONS.add("disk-stall-end")
def end_stall(context: Context, args: Value) -> Value:
    """Lets the held syncs of `node` continue, if its daemons still run."""
    return monitor_of(context, args["node"]).required_tracer().ask("end_stall")


@OPERATIONS.add("disk-mend")
def mend(context: Context, args: Value) -> Value:
    """Frees the space on the disk of `node` and ends its delays. Returns the results of `disk_full.empty`,
    and: `took_ms`, the duration of each delayed sync; `held_ms`, the longest wait of an unfinished one;
    `traced`, the processes that were slow until now."""
    node, emptied = args["node"], disk_full.empty(context, args)
    if not context.state[SLOW].pop(node, False):
        return {**emptied, "took_ms": [], "traced": []}
    mended = monitor_of(context, node).required_tracer().ask("mend")
    return {**emptied, **mended, "traced": _pids(context, node)}


def _pids(context: Context, node: str) -> list[int]:
    return [process.pid for tree in process_trees(context, node).values() for process in tree]
