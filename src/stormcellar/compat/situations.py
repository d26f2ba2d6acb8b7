"""The planner's names in release 0.5.0, for programs that import them. The search uses none of this."""

from __future__ import annotations

import re
import zlib
from collections.abc import Callable, Iterator, Sequence
from enum import Enum
from itertools import islice, permutations, product
from typing import Final, NamedTuple

from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.interfaces.situation import AGAIN, ALONE, CONTENTION, Situation
from stormcellar.harness.core.interfaces.step_failures import STEP_FAULTS
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.records.log_file import lines_of
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.node_logs import logs_of
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.search.fuzz.server_space import ServerSpace
from stormcellar.harness.servers.model.steps import Setup, Way

Leaders = Callable[[int], Sequence[str] | None]
"""The source from which a situation learned of a new leader, up to release 0.7.0."""

URGENT: Final = 4
USUAL: Final = 2
RARE: Final = 1
"""The weights of situations. The urgent ones can lose data or change the leader."""

FIRST: Final = (
    "kill:others during partition:isolate@{follower}",
    "partition:isolate@{leader}",
    "pause:{leader}",
    "wipe:other during partition:isolate@{follower}",
    "kill:{leader}",
    "power-stall:restart",
    CONTENTION,
    "power:all",
    "power-stall:isolate",
    "wipe:{leader}",
)
"""Servers keep their recent log in memory. So if the others restart while a node is cut off, as in the first
of these, that node has to catch up from their disks or from a snapshot."""
THEN: Final = ("partition", "kill:majority", "kill:{follower}", "pause:{follower}", "power:{leader}")
LAST: Final = ("replace:{leader}",)
"""A new member takes long to join."""
OUTAGES: Final = ("partition:isolate@{follower}", "partition:isolate@{leader}", "kill:{follower}")
"""The faults that leave a node behind."""
DURING_OUTAGE: Final = (
    "kill:other",
    "kill:others",
    "power:others",
    "pause:other",
    "wipe:other",
    "replace:other",
)
AFTER_OUTAGE: Final = ("kill:same", "power:same", "kill:{leader}", "partition:isolate@{leader}", "wipe:other")
"""These strike while the node catches up."""
LONG: Final = ("partition:isolate@{leader}", "kill:{leader}", "pause:{leader}")
FIRST_ALONE: Final = ("power-stall:restart", CONTENTION)
RESTART: Final = "kill:all"
FLIP: Final = "files:flip"
LIFE_S, ROUND_S, SLOW_S, NEWS_FACTOR = 35.0, 3.0, 6.0, 2
TRIES_EACH, MISSES_MAX, MISS_COST, LOG_COST = 3, 3, 2, 10
WORDS_MAX, LINES_MAX, KINDS_MAX = 16, 5000, 300
SUBSCRIBERS, RACERS, KEEPERS = ("watch", "stream"), ("list-append", "rw-register"), ("set",)
FIRST_DRAWS, CONTENTION_S = 8, 1.0

Kind = Enum("Kind", "SERVE INJECT PROGRESS ASK HEAL ARM AWAIT LINGER DISARM")


class Stage(NamedTuple):
    kind: Kind
    strike: int = 0
    needs_hold: bool = False


class Sighting(NamedTuple):
    setup: Setup
    situation: str
    seed: int
    workload: str
    level: str


class Target(NamedTuple):
    step: str
    way: Way
    sighting: Sighting
    was_missed: bool


class Aim(NamedTuple):
    """A situation, which gets rounds in proportion to its `weight`. If it `is_long`, its fault is held until
    the system's own timeouts have expired. A round with a `target` strikes a step, too. Its damage waits
    for `delay_s`, in which the nodes write the file."""

    situation: Situation
    weight: int = RARE
    is_long: bool = False
    target: Target | None = None
    delay_s: float = 0.0

    @property
    def played(self) -> Situation:
        if self.target is None:
            return self.situation
        way = self.target.way
        return self.situation._replace(
            step=f"{way.fault}:{way.failure}={self.target.step}", meanwhile=way.meanwhile
        )

    @property
    def name(self) -> str:
        return f"{self.situation}, held long" if self.is_long else str(self.situation)


def parse_situation(text: str) -> Situation:
    try:
        return Situation.parse(text)
    except ValueError as error:
        raise PlanError(f"--situation is {text!r}; {error}") from None


def ways_of(faults: Sequence[str], tasks: Sequence[str], has_strikes: bool) -> list[Way]:
    ways = [Way(fault, failure) for failure in ("crash-after", "crash-before") for fault in faults]
    for fault in faults[:1]:
        ways += [Way(fault, "hold"), *[Way(fault, "hold-after", task) for task in tasks]]
        ways += [Way(fault, failure, AGAIN) for failure in ("hold", "hold-after") if has_strikes]
    return ways


def log_kinds(run_dir: RunDir) -> tuple[int, ...]:
    kinds: dict[int, None] = {}
    for log in logs_of(run_dir):
        for line in islice(lines_of(log), LINES_MAX):
            kinds[zlib.crc32(b" ".join(re.findall(rb"\b[A-Za-z_]{2,}\b", line)[:WORDS_MAX]))] = None
    return tuple(kinds)[:KINDS_MAX]


def aims_of(space: ServerSpace) -> list[Aim]:
    """The most promising ones come first."""
    if named := space.given.get("situation"):
        return [Aim(Situation.parse(named))]
    counts = space.node_counts
    several = [count for count in counts if count > 1]
    aims = list(_among_several(space, min(several))) if several else []
    if 1 in counts:
        aims += _alone(space)
    by_name: dict[str, Aim] = {}
    for aim in sorted(aims, key=lambda aim: -aim.weight):
        by_name.setdefault(aim.name, aim)
    return list(by_name.values())


def restart_of(space: ServerSpace, is_alone: bool) -> Aim | None:
    """The last round of a cluster. There is none if the user names the faults, or no kill is promised."""
    if "faults" in space.given or "kill" not in space.menu:
        return None
    return Aim(Situation.parse(f"kill {ALONE}" if is_alone else RESTART))


def _among_several(space: ServerSpace, count: int) -> Iterator[Aim]:
    menu = _menu(space, count)
    roles = {"leader": "one", "follower": "one"}
    if "primary" in getattr(space.largest_cluster, "role_names", ()):
        roles = {"leader": "primary", "follower": "replica"}

    def possible(texts: Sequence[str], weight: int, is_long: bool = False) -> Iterator[Aim]:
        for text in texts:
            if not _overlaps_itself(text := text.format(**roles)):
                situation = Situation.parse(text)
                if _fits(situation, menu, space) and (count > 2 or len(situation.strikes) < 2):
                    yield Aim(situation, weight, is_long)

    is_chosen = "faults" in space.given
    own = [fault.name for fault in space.usual.own_faults if fault.name in menu]
    yield from possible(menu if is_chosen else (), URGENT)
    yield from possible(FIRST, URGENT)
    for text, delay_s in _damages(space, menu, roles["follower"]):
        yield from [aim._replace(delay_s=delay_s) for aim in possible([text], URGENT)]
    yield from possible([*THEN, *own, *LAST], USUAL)
    during = [*DURING_OUTAGE, *[f"{name}:other" for name in own]]
    yield from possible([f"{fault} during {outage}" for outage, fault in product(OUTAGES, during)], RARE)
    after = [*AFTER_OUTAGE, *[f"{name}:same" for name in own]]
    yield from possible([f"{fault} after {outage}" for outage, fault in product(OUTAGES, after)], RARE)
    for first, second in permutations(menu if is_chosen else (), 2):
        yield from possible([f"{second} during {first}", f"{second} after {first}"], RARE)
    named = {FaultSpec.parse(text).name for text in (*FIRST, *LAST)} | {FLIP}
    yield from possible([form for form in menu if form not in named], RARE)
    yield from possible([RESTART], RARE)
    if space.given.keys().isdisjoint({"fault_interval_s", "time_limit_s"}):
        yield from possible(LONG, RARE, is_long=True)


def _damages(space: ServerSpace, menu: Sequence[str], follower: str) -> Iterator[tuple[str, float]]:
    """A situation and its delay for each kind of file, because nearly all random bits are in the largest."""
    own = [fault.name for fault in space.usual.own_faults]
    for pattern, writer in (lookup.checked_files(space.system, own) or {"": ""}).items():
        flip = f"{FLIP}={pattern}" if pattern else FLIP
        if not isinstance(writer, str):
            yield f"{flip}@{follower}", writer
        elif (spec := FaultSpec.parse(writer)).name in menu:
            yield f"{flip}@same after {writer}{'@' if spec.kind else ':'}{follower}", 0.0
        else:
            yield f"{flip}@{follower}", 0.0


def _alone(space: ServerSpace) -> Iterator[Aim]:
    menu = _menu(space, 1)
    for text in (*FIRST_ALONE, *menu):
        situation = Situation.parse(f"{text} {ALONE}")
        if _fits(situation, menu, space):
            yield Aim(situation, URGENT if text in FIRST_ALONE else RARE)


def _menu(space: ServerSpace, count: int) -> Sequence[str]:
    """The user's own faults are only left out for a single node, if that size is the search's choice. Those
    of steps are no situations, because the search aims them. Damage needs an intact majority."""
    if "faults" not in space.given:
        return [form for form in space.for_nodes(space.menu, count) if count > 2 or form != FLIP]
    faults: Sequence[str] = [fault for fault in space.given["faults"] if fault not in STEP_FAULTS]
    return space.for_nodes(faults, count) if count == 1 and len(set(space.node_counts)) > 1 else faults


def _fits(situation: Situation, menu: Sequence[str], space: ServerSpace) -> bool:
    """A fault of the menu without a target may get any. A user who names faults wants no round without."""
    if not situation.strikes:
        return not space.given.get("faults") or bool(space.step_faults)
    specs = [strike.spec for strike in situation.strikes]
    return all({str(spec), spec.name, f"{spec.name}:{spec.kind}"}.intersection(menu) for spec in specs)


def _overlaps_itself(text: str) -> bool:
    """One healing would end both of such faults."""
    second, during, first = text.partition(" during ")
    return bool(during) and FaultSpec.parse(second).name == FaultSpec.parse(first).name
