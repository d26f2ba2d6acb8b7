"""Makes a node's disk slow, or stalls it, with a tracer of the node's monitor.

Cost: without a delay, a traced store of three nodes has 10 % less throughput. Not delayed: calls that only
fill the page cache (`write`), files opened with O_DIRECT or O_SYNC, io_uring.
"""

from __future__ import annotations

import time
from functools import partial
from pathlib import Path

from stormcellar.harness.hosts.agent.context import OPERATIONS, UNDOERS, Context, Value  # noqa: F401
from stormcellar.harness.hosts.agent.faults import disk_full
from stormcellar.harness.hosts.agent.faults.daemons import process_trees
from stormcellar.harness.hosts.agent.monitor import monitor_of
from stormcellar.harness.hosts.agent.tracer import (  # noqa: F401 (earlier releases had them all here)
    ATTACH_LIMIT_S,
    CALLS,
    END_LIMIT_S,
    KIND,
    POLL_S,
    Tracer,
    undo,
)

SLOW = "slow"
STALLS = "stalls"
"""The purposes of the tracers."""
STALL_MS = 600_000
"""Longer than any stall lasts."""


@OPERATIONS.add("disk-slow")
def slow(context: Context, args: Value) -> Value:
    """Delays each sync of the daemons of `node` by `delay_ms`, except for processes that are traced already.
    `traced`: the processes that the tracer has attached to, by the evidence of /proc. `before_ms`: the
    duration of a synced write of our own, beside the directory `beside`; -1 if it fails."""
    node = args["node"]
    own, began = context.state[disk_full.KIND].get(node), time.monotonic()
    refused = disk_full.refusal(Path(args["beside"]).parent if own is None else own.mount)
    before_ms = -1.0 if refused else round((time.monotonic() - began) * 1000, 1)
    traced = monitor_of(context, node).trace(SLOW, partial(_pids, context, node), args["delay_ms"])
    return {"traced": traced, "before_ms": before_ms}


@OPERATIONS.add("disk-stall")
def stall(context: Context, args: Value) -> Value:
    """Holds every sync of the daemons of `node`, except for the first `spared` ones of each thread. This
    takes the place of a slow disk, because a process can only have one tracer. `traced` is as in `slow`."""
    node = args["node"]
    monitor = monitor_of(context, node)
    monitor.detach_all()
    monitor.release(STALLS)
    return {"traced": monitor.trace(STALLS, partial(_pids, context, node), STALL_MS, args["spared"])}


@OPERATIONS.add("disk-stalled")
def stalled(context: Context, args: Value) -> Value:
    """`held`: the number of syncs of `node` that have begun and not finished."""
    return {"held": monitor_of(context, args["node"]).unfinished_syncs(STALLS)}


@OPERATIONS.add("disk-stall-end")
def end_stall(context: Context, args: Value) -> Value:
    """Lets the held syncs of `node` continue, if its daemons still run."""
    monitor_of(context, args["node"]).release(STALLS)
    return {}


@OPERATIONS.add("disk-mend")
def mend(context: Context, args: Value) -> Value:
    """Frees the space on the disk of `node` and ends its delays. Returns the results of `disk_full.empty`,
    and: `took_ms`, the duration of each delayed sync; `traced`, the processes that were traced until now."""
    emptied = disk_full.empty(context, args)
    traced = monitor_of(context, args["node"]).release(SLOW)
    return {**emptied, "took_ms": traced.took_ms, "traced": traced.pids}


def _pids(context: Context, node: str) -> list[int]:
    return [process.pid for tree in process_trees(context, node).values() for process in tree]
