"""The combinators from which the schedule of a run is built.

Read `generator.py` first, because it has the interface that they all implement. A schedule looks like this:

    any_of(
        clients(time_limit(60, stagger(0.01, workload.generator(seed), seed=fork(seed, "rate")))),
        nemesis(time_limit(60, fault.generator(nodes, 10, fork(seed, "fault")))),
    )

They are Jepsen's, with its names where Python allows, except that random numbers depend on a seed and a
position; `mix` skips pending generators; `sleep` delays the next element of a sequence; `then` takes its
arguments in the order of execution; `time_limit` lasts until its time is up, not until its last operation;
and there is no `log`.
"""

from stormcellar.harness.core.generators.choice import any_of, mix
from stormcellar.harness.core.generators.generator import numbered
from stormcellar.harness.core.generators.order import (
    continued,
    cycle,
    flip_flop,
    limit,
    once,
    phases,
    repeat,
    sequence,
    synchronize,
    then,
    until_ok,
)
from stormcellar.harness.core.generators.rush import rush
from stormcellar.harness.core.generators.threads import (
    clients,
    clients_of,
    each_node,
    each_thread,
    nemesis,
    on_threads,
    process_limit,
    reserve,
)
from stormcellar.harness.core.generators.timing import delay, sleep, stagger, time_limit
from stormcellar.harness.core.generators.transform import f_map, filter_ops, map_ops, on_update

__all__ = [
    "any_of",
    "clients",
    "clients_of",
    "continued",
    "cycle",
    "delay",
    "each_node",
    "each_thread",
    "f_map",
    "filter_ops",
    "flip_flop",
    "limit",
    "map_ops",
    "mix",
    "nemesis",
    "numbered",
    "on_threads",
    "on_update",
    "once",
    "phases",
    "process_limit",
    "repeat",
    "reserve",
    "rush",
    "sequence",
    "sleep",
    "stagger",
    "synchronize",
    "then",
    "time_limit",
    "until_ok",
]
