"""Chooses the rounds of the runs that send commands and compare dumps.

Single nodes and clusters take turns, because replicas hide the loss of one node. Each goes through its
events, and most runs let the data rest meanwhile. In the others, several clients write to each namespace
during the event, and a restart at rest follows.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import ceil
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.harness.core.generators.seeded import choice, fork, shuffled
from stormcellar.harness.core.interfaces.commands import DUMPS, METHODS
from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.interfaces.moves import Arm, ArmedStep, Program
from stormcellar.harness.core.interfaces.situation import CONTENTION, parse_program, text_of
from stormcellar.harness.core.interfaces.step_failures import LOG, STEP_FAULTS
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.definitions.database.behaviours import behaviours_of
from stormcellar.harness.definitions.database.commands import why_no_commands
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.commands import why_not_here
from stormcellar.harness.one_run.assembly.plan_defaults import BATCH_RATE, RESTING_CLIENTS
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.search.fuzz.draw import drawn
from stormcellar.harness.search.fuzz.server_space import ROUND_INTERVAL_S, ROUND_LIMIT_S, ServerSpace

RESTARTS: Final = ("kill:all", "restart:graceful@all", "power:all")
AMONG_SEVERAL: Final = (
    *("kill:{leader}", "kill:{follower}", "partition:isolate@{leader}", "partition:isolate@{follower}"),
    *("pause:{leader}", "wipe:{follower}"),
)
"""These have writers, because only then does a node fall behind, and the round wait for a new leader."""
WRITERS: Final = (1, 3)
OVERLAPPING_RATE: Final = 300.0
BUSY_INTERVAL_S: Final = 2.0
BUSY_ONE_IN: Final = 3


class CommandPlanner:
    """The source of the cases that send commands. It `is_wanted` unless the client or the user's options rule
    commands out, and `is_alone` if the search has no other workload. `impossible` has the reason for each
    event that does not fit the system."""

    def __init__(self, space: ServerSpace) -> None:
        usual, given = space.usual, space.given
        is_possible = DUMPS in usual.offers and not why_not_here(usual) and not space.has_random_faults
        self.is_wanted = (
            is_possible and given.get("workload", DUMPS) == DUMPS and given.get("namespaces", 1) > 0
        )
        self.is_alone = self.is_wanted and (
            "workload" in given or catalog.has_only_commands(usual.operations)
        )
        self.impossible: dict[str, str] = {}
        self._space = space

    @property
    def why_not(self) -> str:
        """The reason if the client seems to offer commands, but the search cannot use them."""
        client = getattr(self._space.system, "client", object)
        if not all(hasattr(client, name) for name in METHODS):
            return ""
        return why_no_commands(client) or why_not_here(self._space.usual)

    @property
    def why_no_replicas(self) -> str:
        """The reason if the search has clusters, but cannot compare the dumps of their replicas."""
        is_replicated = max(self._space.node_counts) > 1
        return getattr(self._space.system, "why_no_replica_dumps", "") if is_replicated else ""

    def plan(self, number: int, steps: Mapping[int, Sequence[str]]) -> ServerCase:
        """For the run with this number. `steps` are those that the busy rounds have often taken, by their
        number of nodes. Raises `PlanError`."""
        space, seed = self._space, fork(self._space.given["seed"], f"commands {number}") % 2**32
        several = [count for count in space.node_counts if count > 1]
        counts = sorted({min(space.node_counts), min(several, default=1)})
        turn, position = divmod(number, len(counts))
        count = counts[position]
        events = self._events(count)
        problem = PlanError()
        for offset in range(len(events)):
            event, needs_writers = events[(turn + offset) % len(events)]
            is_busy = needs_writers or (turn > 0 and fork(seed, "busy") % BUSY_ONE_IN == 0)
            try:
                return self._rounds(parse_program(event), count, is_busy, steps.get(count, ()), seed)
            except PlanError as error:
                self.impossible[event], problem = str(error), error
        raise problem

    def _events(self, count: int) -> list[tuple[str, bool]]:
        """Each with whether it needs writers. A crash comes first, because it finds the most."""
        space = self._space
        if space.usual.situation:
            return [(space.usual.situation, False)]
        if "faults" in space.given:
            named = [
                fault for fault in space.for_nodes(space.given["faults"], count) if fault not in STEP_FAULTS
            ]
            return [(fault, False) for fault in named] or [(CONTENTION, True)]
        menu = {FaultSpec.parse(form).name for form in space.for_nodes(space.menu, count)}
        roles = {"leader": "one", "follower": "one"}
        if "primary" in getattr(space.largest_cluster, "role_names", ()):
            roles = {"leader": "primary", "follower": "replica"}
        texts = [(text, False) for text in RESTARTS]
        texts += [(text.format(**roles), True) for text in AMONG_SEVERAL if count > 1]
        events = [(text, is_busy) for text, is_busy in texts if FaultSpec.parse(text).name in menu]
        events += [(form, False) for form in space.menu if FaultSpec.parse(form).name == "upgrade"]
        for own in space.usual.own_faults:
            fewest = min([each for each in space.node_counts if space.for_nodes([own.name], each)], default=0)
            if own.at_rest and count == fewest and space.survives(own.name):
                events.append((own.name, False))
            elif own.name in menu:  # what a task has written only shows once a node reads it again
                events.append((f"kill:same after {own.name}" if "kill" in menu else own.name, False))
        first, *others = [*events, (CONTENTION, True)]
        return [first, *shuffled(fork(space.given["seed"], f"events {count}"), others)]

    def _rounds(
        self, event: Program, count: int, is_busy: bool, steps: Sequence[str], seed: int
    ) -> ServerCase:
        space = self._space
        names = {move.fault.name for move in event.injections}
        needs_rest = any(own.at_rest and own.name in names for own in space.usual.own_faults)
        writers = space.given.get(
            "writers", choice(fork(seed, "writers"), WRITERS) if is_busy and not needs_rest else 0
        )
        if writers and (step := self._step(steps, seed)):
            event = event.armed(step)
        has_restart = (
            bool(writers) and "faults" not in space.given and "kill" in space.menu and "upgrade" not in names
        )
        events = [event, parse_program(RESTARTS[0])] if has_restart else [event]
        faults = tuple(dict.fromkeys(fault for each in events for fault in each.faults))
        if "faults" not in space.given and not space.survives_all(faults):
            raise PlanError("the description does not promise to survive it")
        cluster = space.of_cluster(space.nodes(count), faults, seed, is_long=False, changes="any")
        namespaces = ceil(space.system.namespaces_per_round / count)
        plans = []
        for number, each in enumerate(events):
            options = self._options(0 if number else writers, seed)
            options["namespaces"] = ceil(namespaces / 2) if writers else namespaces
            if count == 1 and not writers:
                options["concurrency"] = min(space.usual.concurrency, RESTING_CLIENTS)
            given = {
                **options,
                **space.given,
                **cluster.options,
                "situation": text_of(each),
                "faults": each.faults,
            }
            plan = self._drawn(given, (seed + number) % 2**32)
            plans.append(replace(plan, set=cluster.settings, round=number))
        return ServerCase(tuple(plans), has_restart, watches_steps=bool(writers and space.step_faults))

    def _options(self, writers: int, seed: int) -> dict[str, Any]:
        """Some of the busy rounds leave their workload to chance, and so get the commands beside it."""
        options: dict[str, Any] = {"writers": writers, "time_limit_s": ROUND_LIMIT_S}
        options["fault_interval_s"] = BUSY_INTERVAL_S if writers else ROUND_INTERVAL_S
        if writers and not self.is_alone and fork(seed, "beside") % BUSY_ONE_IN == 0:
            return options
        rate = OVERLAPPING_RATE if writers > 1 else BATCH_RATE
        return options | {"workload": DUMPS, "level": self._space.usual.level, "rate": rate}

    def _drawn(self, given: Mapping[str, Any], seed: int) -> Plan:
        if not given["faults"] and "time_limit_s" not in self._space.given:
            given = {**given, "time_limit_s": BUSY_INTERVAL_S}
        plan, _ = drawn({**given, "seed": seed}, seed, definition=self._space.definition)
        if plan.unpromised and "faults" not in self._space.given:
            raise PlanError(f"the description does not promise to survive {plan.unpromised[0]}")
        if (
            plan.workload == DUMPS and "behaviours" not in self._space.given
        ):  # most only change modelled operations
            declared = behaviours_of(self._space.system)
            own = [name for name in plan.behaviours if name in declared and declared[name].workloads]
            plan = replace(plan, behaviours=tuple(own))
        return plan

    def _step(self, steps: Sequence[str], seed: int) -> Arm | None:
        """Half of the busy rounds crash a node or hold a thread at a file call."""
        space, calls = self._space, [name for name in steps if not name.startswith(LOG)]
        forms = [
            f"{fault}:{failure}"
            for fault in space.step_faults
            for failure in ("crash-before", "crash-after", "hold")
        ]
        forms = list(filter(space.survives, forms))
        if not (calls and forms) or fork(seed, "at a step") % 2:
            return None
        form = FaultSpec.parse(choice(fork(seed, "failure"), forms))
        return Arm(form.name, (ArmedStep(form.kind or "", choice(fork(seed, "step"), calls)),))
