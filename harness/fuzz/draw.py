"""The plan of a seed (swarm testing: Groce et al., ISSTA 2012).

Workload, level, nodes, faults and their frequency differ, because a run with all faults hides errors that a
run without some of them shows. A plan that the system does not support is drawn again, so each system meets
all that it has.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.ladder import LINEARIZABLE
from stormcellar.harness.analysis.promises import check_expectation, is_linearizable
from stormcellar.harness.assembly import catalog
from stormcellar.harness.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.assembly.plan_defaults import complete
from stormcellar.harness.fuzz import services
from stormcellar.harness.generators.seeded import choice, fork, shuffled, uniform_int
from stormcellar.harness.planning.plan import SIMULATED, Plan, PlanError, node_names
from stormcellar.harness.runner.run import Pieces
from stormcellar.harness.runner.virtual import HasClients
from stormcellar.store.core.data.levels import SLOPPY

ATTEMPTS: Final = 200
NEW_ONE_IN: Final = 4
"""Of the settings of a plan that is like another one."""
OPERATIONS_MAX: Final = 500
STORE_OPERATIONS_MAX: Final = 2000
"""Before the time limit, so that a run takes a few seconds. Users' programs need more time for each."""
INJECTIONS_MAX: Final = 40
"""Of all faults together, as clients send as fast as they can before each."""
FAULT_S: Final = 2.0
"""At most one fault is drawn for each such time, as a run goes on until all have had an effect."""
WEAK_LEVELS: Final = ("one", "quorum", "all", "r=1,w=3", "r=3,w=1", "one,sloppy", "quorum,sloppy")
STORE_LEVELS: Final = (*WEAK_LEVELS, LINEARIZABLE, LINEARIZABLE, LINEARIZABLE)
"""The bundled store's, for the workloads that fit them all."""
OF_STORE: Final = ("revisions", "expiry", "watch", "stale-reads", "incr", "read-model", "backup")
"""The workloads for the client library of the bundled store."""
WORKLOADS: Final = tuple(
    [name for name in catalog.WORKLOADS if not name.startswith("txn-") and name not in OF_STORE]
)
"""For other systems; without those that have two names."""
STORE_WORKLOADS: Final = (
    *("kv", "set", "set-full", "counter", "cart") * 2,
    *("register", "list-append", "rw-register", "bank", "stream", "lock", "watch") * 2,
    *("queue", "sessions", "monotonic", "unique-ids", "revisions", "expiry", "stale-reads", "incr"),
    *("read-model", "backup"),
)
"""Each as often as its share. The workload is chosen before the level, because otherwise the few that fit all
levels would get most runs."""
AT_ALL_LEVELS: Final = ("kv", "set", "set-full", "counter", "cart")
"""The workloads that each level of the bundled store must pass."""
BY_PROMISES: Final = (*AT_ALL_LEVELS, "register", "list-append", "rw-register")
"""Those that a `Database` must pass: they are judged by what its level promises."""
CONCURRENCIES: Final = (3, 10, 20)
OPTIONS: Final[Mapping[str, tuple[Any, ...]]] = {
    "nodes": tuple(map(node_names, (3, 4, 5, 7))),
    "replication": (3, 3, 3, 5),
    "time_limit_s": (5.0, 10.0, 30.0),
    "fault_interval_s": (0.5, 2.0, 5.0, 10.0),
    "rate": (50.0, 100.0, 200.0),
    "repair": ("all", "majority"),
    "concurrency": CONCURRENCIES,
}
"""`repair` is only for the bundled store."""
SETTINGS: Final[Mapping[str, Mapping[str, tuple[str, ...]]]] = {
    "world": {
        "latency": ("", "", "0", "3"),
        "jitter": ("", "", "0", "3"),
        "loss": ("", "", "0.01", "0.02"),
        "duplicate": ("", "", "0.1", "0.5"),
        "order": ("", "drawn"),
        "unsynced": ("", "lost", "torn"),
    },
    "set": {
        "commit": ("", "two-phase"),
        "gossip": ("", "", "", "false"),
        "scrub": ("", "", "", "false"),
        "hints": ("", "", "", "false"),
        "compare": ("", "", "", "false"),
    },
}
"""Options of the form NAME=VALUE; "": as usual. `set` is only for the bundled store."""
SLOW: Final = frozenset({"latency=3", "jitter=3", "commit=two-phase", "read-model"})
"""Conditions and workloads for few clients: many that compete for a key would run out of time."""
FITTING_ALREADY: Final = frozenset({"faults", "fault_interval_s", "concurrency"})
"""The settings that `services.py` has chosen to fit the length of a run."""
LEAVE: Final = "membership:leave"
"""Only possible if there are more nodes than copies of a key."""
USUAL: Final[Mapping[str, Callable[[Plan], bool]]] = {
    "commit": lambda plan: (
        plan.repair != "all" or any(spec.name == "membership" for spec in plan.fault_specs)
    ),
    "hints": lambda plan: plan.level.endswith(SLOPPY),
    "compare": lambda plan: plan.level != LINEARIZABLE,
}
"""Whether a plan needs the usual value of a setting. Without the coordinator of a two-phase commit, or its
data, keys stay locked. A sloppy write may exist as a hint only. The copies of weak levels become equal by
comparison."""


def drawn(
    given: Mapping[str, Any], seed: int, like: Plan | None = None, definition: Definition = NAMES_ONLY
) -> tuple[Plan, Pieces]:
    """`given`: the settings that are not drawn, by the field of `Plan`. Nor are the system's own defaults,
    except its level and faults. The plan has most of its drawn settings in common with the one that it is to
    be `like`. The runs of programs grow with their distance from the seed in `given` (`services.py`). Raises
    `PlanError` if no plan fits them."""
    number = max(0, seed - given.get("seed", seed))
    given = {"cluster": "sim", **given, "seed": seed}
    usual = complete(given, (), definition)
    if usual.cluster not in SIMULATED:
        raise PlanError(f"--cluster is {usual.cluster}; harness fuzz is only for {', '.join(SIMULATED)}")
    fixed = usual.defaults.keys() | ({"repair", "set"} if usual.system != Plan().system else set())
    if definition.given:  # a program has chosen what to test
        given |= {"workload": usual.workload, "level": usual.level, "nodes": usual.nodes}
    able = catalog.cluster_for(usual, definition)
    supported = [name for name, fault in catalog.FAULTS.items() if fault.applies(able)]
    supported = [name for name in supported if name not in definition.skip_faults]
    is_service = isinstance(able, HasClients)
    is_store = "quorums" in usual.offers
    levels = STORE_LEVELS if is_store else tuple(usual.promises) or (usual.level,)
    for attempt in range(ATTEMPTS):
        draw = fork(seed, f"plan {attempt}")
        options = {name: choice(fork(draw, name), values) for name, values in OPTIONS.items()}
        options |= {name: _settings(values, fork(draw, name)) for name, values in SETTINGS.items()}
        options = {name: value for name, value in options.items() if name not in fixed | given.keys()}
        options["level"] = choice(fork(draw, "level"), levels)
        options["workload"] = choice(fork(draw, "workload"), STORE_WORKLOADS if is_store else WORKLOADS)
        if is_store and "workload" not in given and options["workload"] not in AT_ALL_LEVELS:
            options["level"] = LINEARIZABLE
        options["faults"] = _faults(supported, fork(draw, "faults"))
        if is_service:
            own = {name: getattr(usual, name) for name in (fixed - {"faults"}) | given.keys()}
            names = services.applicable(supported, replace(usual, **(options | given)), definition)
            mix = partial(_faults, names, fork(draw, "faults"))
            growing = services.settings_of_run(number, draw, services.stages_for(names, definition), mix, own)
            growing["world"] = _overridden(options.get("world", ()), growing["world"])
            options |= {name: value for name, value in growing.items() if name not in own}
        for name in options if like else ():
            if uniform_int(fork(draw, f"new {name}"), NEW_ONE_IN):
                options[name] = getattr(like, name)
        fitted = options.keys() - (FITTING_ALREADY if is_service else set())
        options |= _fitting(replace(usual, **(options | given)), fitted)
        try:
            plan = complete(options | given, (), definition)
            pieces = catalog.assemble(plan, definition)
            check_expectation(plan, pieces.workload)
            if is_service and "stop_on_violation" not in given and is_linearizable(plan):
                plan = replace(plan, stop_on_violation=pieces.workload.stream() is not None)
            if given.keys() >= {"level", "workload"} or _must_pass(plan):
                return plan, pieces
            reason = PlanError(f"--workload {plan.workload} may fail at --level {plan.level}: give both")
        except PlanError as error:
            reason = error
    raise reason


def _must_pass(plan: Plan) -> bool:
    """Whether a violation would break the promise of the level."""
    if {plan.promises.get(level, level) for level in plan.levels} == {LINEARIZABLE}:
        return True
    return plan.workload in (BY_PROMISES if plan.promises else AT_ALL_LEVELS)


def _fitting(plan: Plan, names: Collection[str]) -> dict[str, Any]:
    """Those of the settings `names` of a drawn plan that must fit others."""
    settings = {text.partition("=")[0]: text for text in plan.set}
    operations_max = STORE_OPERATIONS_MAX if "quorums" in plan.offers else OPERATIONS_MAX
    possible = [fault for fault in plan.faults if fault != LEAVE or len(plan.nodes) > plan.replication]
    faults = tuple(sorted(possible[: int(plan.time_limit_s / FAULT_S)]))
    # A damaged replica and an absent one leave a key without a majority, and its transactions lock others.
    destroys = any(
        catalog.FAULTS[spec.name].loses_copies for spec in plan.fault_specs if spec.name in catalog.FAULTS
    )
    fitting = {
        "replication": min(plan.replication, len(plan.nodes)),
        "concurrency": min(CONCURRENCIES)
        if SLOW & {plan.workload, *plan.world, *plan.set}
        else plan.concurrency,
        "rate": max(1.0, min(plan.rate, operations_max // plan.time_limit_s)),
        "fault_interval_s": max(plan.fault_interval_s, len(faults) * plan.time_limit_s / INJECTIONS_MAX),
        "faults": faults,
        "repair": "all" if destroys else plan.repair,
        "set": tuple([text for name, text in settings.items() if name not in USUAL or not USUAL[name](plan)]),
    }
    return {name: value for name, value in fitting.items() if name in names}


def _settings(values: Mapping[str, tuple[str, ...]], seed: int) -> tuple[str, ...]:
    drawn = {name: choice(fork(seed, name), allowed) for name, allowed in values.items()}
    return tuple([f"{name}={value}" for name, value in drawn.items() if value])


def _overridden(settings: Sequence[str], by: Sequence[str]) -> tuple[str, ...]:
    return tuple({setting.partition("=")[0]: setting for setting in (*settings, *by)}.values())


def _faults(supported: Sequence[str], seed: int) -> tuple[str, ...]:
    """Any number of the `supported` faults, each with all its kinds or targets, or with one, which
    may have an amount. At most one fault destroys copies: each leaves a good one, two together might not.
    Kinds that make a node forget are left out, because no system promises to survive them."""
    names = shuffled(seed, supported)[: uniform_int(fork(seed, "number"), len(supported) + 1)]
    losing = [name for name in names if catalog.FAULTS[name].loses_copies]
    faults = []
    for name in [name for name in names if name not in losing[1:]]:
        kinds = catalog.FAULTS[name].kinds
        forgetting = catalog.FAULTS[name].forgetting
        survivable = tuple([kind for kind in kinds if kind not in forgetting])
        kind = choice(fork(seed, name), kinds[""].targets if "" in kinds else survivable)
        forms = [f"{name}:{kind}"] if forgetting else [name, f"{name}:{kind}"]
        if amount := (kinds.get(kind) or kinds[""]).amount:
            forms.append(f"{name}:{kind}={amount.draw(fork(seed, f'{name} amount'))}")
        faults.append(choice(fork(seed, f"{name} or kind"), forms))
    return tuple(faults)
