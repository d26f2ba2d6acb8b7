"""The workload `watch` for a store that numbers all its changes, as etcd does.

`checkers/watches.py` describes its operations. The bundled store only numbers the changes of each key, so it
has a mix in `revisions.py` instead.

Half of each node's clients only watch, and keep a watch for as long as it lasts, so that it lives through
faults. The others change the keys, and in between open short watches at past, present and future revisions.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, HistoryError, Op, OpPair
from stormcellar.checkers.unread import Key, Unread, find_unread
from stormcellar.checkers.verdict import Checker, Status
from stormcellar.checkers.watches import ANSWERS, OPERATIONS, Watches
from stormcellar.harness.core.generators import each_node, each_thread, once, phases
from stormcellar.harness.core.generators.context import Context, Thread
from stormcellar.harness.core.generators.final import AskAll, Later
from stormcellar.harness.core.generators.generator import PENDING, Answer, Generator
from stormcellar.harness.core.generators.seeded import choice, fork, mix64
from stormcellar.harness.core.interfaces.calls import Call, Refused
from stormcellar.harness.core.interfaces.workload import Garbled, Steps
from stormcellar.workloads.level_workload import LINEARIZABLE, LevelWorkload
from stormcellar.workloads.watch_end import NO_EVENTS, CatchUp, compacted, debts, reached

CALLS: Final = ("change", "snapshot", "watch", "poll_watch")
ROOT: Final = "watched/"
NAMES: Final = ("a1", "a2", "b1", "b2")
KEYS: Final = tuple([ROOT + name for name in NAMES])
PREFIXES: Final = (ROOT, ROOT, f"{ROOT}a")
KINDS: Final = ("write", "write", "write two", "delete", "delete", "snapshot", "watch", "poll", "poll")
COMPACTIONS_ONE_IN: Final = (0, 0, 20, 100)
"""Half of the runs have no compaction, because it ends the watches that have fallen behind."""
DISTANCES: Final = (-200, -20, -2, 0, 0, 20)
"""The start of a new watch, counted from the highest revision that any client has seen."""
FAR_AHEAD: Final = 1_000_000
"""Every second of a node's lasting watches begins so far ahead that it must never deliver an event."""
PATIENCE: Final = 10
"""The number of empty polls after which the opening of a final watch leaves the waiting to `CatchUp`."""


class WatchWorkload(LevelWorkload):
    name = "watch"
    operations = OPERATIONS
    repeats_final = False
    reads_with_new_clients = False
    renews_keys = True
    silence_s = 0.0
    """The time for which a watch that is behind may stay silent at the end. With 0, that is not checked."""
    ends_at_violation = False
    """Whether a run that has a violation already does without that wait."""

    def __init__(self, level: str, compacts: bool) -> None:
        super().__init__(level)
        self._compacts = compacts

    @property
    def _root(self) -> str:
        return self.own_key(ROOT.removesuffix("/")) + "/"

    def generator(self, seed: int) -> Generator:
        compacts_one_in = choice(fork(seed, "compactions"), COMPACTIONS_ONE_IN) if self._compacts else 0
        return WatchOps(seed, compacts_one_in, root=self._root)

    def final_generator(self, history: Sequence[Op]) -> Generator:
        """The snapshots show that each node has caught up, so the open watches are polled after them. Then
        each node has to deliver all the history that it has kept."""
        changes = [op.value["revision"] or 0 for op in history if (op.f, op.type) == ("change", "ok")]
        compactions = [op.value["revision"] for op in history if op.f == "compact" and op.process != NEMESIS]
        if self.round:  # an earlier round may have compacted whatever came before this one
            compactions.append(min(filter(None, changes), default=1))
        root = self._root
        whole = {"prefix": root, "after": max(compactions, default=1) - 1, "until": max(changes, default=0)}
        catching_up = Later(lambda: self._catching_up(history))
        return phases(
            each_node(AskAll([Op(f="snapshot", key=root, value={"prefix": root})])),
            each_thread(once(Op(f="poll", key=root))),
            catching_up,
            each_node(AskAll([Op(f="watch", key=root, value=whole)])),
            catching_up,
        )

    def unread(self, history: Sequence[Op]) -> Unread | None:
        return find_unread(history, lambda op: op.value["values"] if op.f == "change" else (), _in_snapshot)

    def _catching_up(self, history: Sequence[Op]) -> Generator | None:
        """A watch that has skipped its last events never catches up, but is a violation already."""
        if not (self.silence_s and (behind := debts(history))):
            return None
        with suppress(HistoryError):  # the analysis reports that
            if (
                self.ends_at_violation
                and Watches(fresh_snapshots=False).check(list(history)).status is Status.INVALID
            ):
                return None
        return each_thread(CatchUp(behind, self.silence_s))

    def is_read_only(self, op: Op) -> bool:
        return op.f not in ("change", "compact")

    def keys(self, op: Op) -> tuple[str, ...]:
        return (self._root, *[self._root + name for name in NAMES])

    def change(self, op: Op) -> Steps:
        asked = op.value or {}
        match op.f:
            case "change":
                return asked | _fitting(op.f, {"revision": (yield Call("change", None, (asked["values"],)))})
            case "snapshot":
                result = yield Call("snapshot", asked["prefix"])
                if not isinstance(result, tuple | list) or len(result) != 2:
                    raise Garbled(f"{result!r:.200}, which is not a revision with the values by key")
                return asked | _fitting(op.f, {"revision": result[0], "values": result[1]})
            case "compact":
                yield Call("compact", None, (asked["revision"],))
                return asked
            case "watch":
                yield Call("watch", asked["prefix"], (asked["after"],))
                return (
                    asked | {"responses": (yield from _until(asked["until"]))} if "until" in asked else asked
                )
        if not (responses := (yield from _polled())) and "until" not in asked:
            raise Refused(NO_EVENTS)
        return asked | {"responses": responses}

    def checkers(self) -> list[Checker]:
        return [Watches(fresh_snapshots=self.level == LINEARIZABLE)]


def _polled() -> Steps:
    return _fitting("poll", {"responses": (yield Call("poll_watch", None))})["responses"]


def _until(revision: int) -> Steps:
    """The responses of the open watch, up to the one that reaches this revision."""
    responses: list[dict[str, Any]] = []
    empty = 0
    while empty < PATIENCE and reached(responses) < revision and not compacted(responses):
        new = yield from _polled()
        responses += new
        empty += not new
    return responses


def _fitting(f: str, result: dict[str, Any]) -> dict[str, Any]:
    """The result as it is recorded, with lists for tuples. Raises `Garbled`."""
    try:
        plain: dict[str, Any] = msgspec.json.decode(msgspec.json.encode(result))
    except (TypeError, ValueError) as error:
        raise Garbled(f"{result!r:.200}: {error}") from None
    if misfit := ANSWERS[f].misfit(plain):
        raise Garbled(f"{misfit.part!r:.200}, but {misfit.name or 'the result'} must be {misfit.allowed}")
    return plain


class Position(NamedTuple):
    """How far the watch of a client has come. If it `is_open` no longer, the next one resumes there."""

    prefix: str
    revision: int
    is_open: bool


class WatchOps(Struct, frozen=True):
    """Endless. `latest` is the highest revision that a client has seen, and `compacted` is the revision of
    the last compaction. All keys begin with `root`."""

    seed: int
    compacts_one_in: int
    count: int = 0
    latest: int = 0
    compacted: int = 0
    positions: Mapping[Thread | None, Position] = {}
    root: str = ROOT

    def op(self, ctx: Context) -> Answer:
        if not ctx.free:
            return PENDING
        thread = ctx.free[0]
        f, value = self._chosen(thread, _place_at_node(ctx, thread), mix64(self.seed, self.count))
        op = Op(time=ctx.time, process=ctx.processes[thread], f=f, key=self.root, value=value)
        kept_from = value["revision"] if f == "compact" else self.compacted
        return op, replace(self, count=self.count + 1, compacted=kept_from)

    def _chosen(self, thread: Thread, place: int, draw: int) -> tuple[str, Any]:
        """Every second client of a node only watches, because a change that times out replaces its client."""
        kind = "poll" if place % 2 == 1 else KINDS[draw % len(KINDS)]
        position, at = self.positions.get(thread), (draw >> 16) % len(KEYS)
        prefix = PREFIXES[(draw >> 24) % len(PREFIXES)].replace(ROOT, self.root)
        if kind == "poll" and position is not None:
            resumed = {"prefix": position.prefix, "after": position.revision}
            return ("poll", None) if position.is_open else ("watch", resumed)
        if kind in ("poll", "watch"):
            after = self.latest + FAR_AHEAD if place % 4 == 3 else self._start(draw >> 32)
            return "watch", {"prefix": prefix, "after": after}
        if self.compacts_one_in and (draw >> 32) % self.compacts_one_in == 0 and self.latest > self.compacted:
            return "compact", {"revision": self.latest}
        if kind == "snapshot":
            return kind, {"prefix": prefix}
        names = sorted({NAMES[at], NAMES[at - 1]}) if kind == "write two" else [NAMES[at]]
        keys = [self.root + name for name in names]
        return "change", {"values": dict.fromkeys(keys, None if kind == "delete" else self.count + 1)}

    def _start(self, draw: int) -> int:
        """Some watches begin where another client has come to, so that they resume at another node."""
        starts = [self.latest + distance for distance in DISTANCES]
        others = [position.revision for position in self.positions.values()]
        starts += [others[(draw >> 8) % len(others)]] * 2 if others else []
        return max(0, starts[draw % len(starts)])

    def update(self, ctx: Context, event: Op) -> Generator:
        if event.type == "invoke" or event.key != self.root:
            return self
        thread = ctx.thread_of(event.process)
        position = self.positions.get(thread)
        if event.type != "ok":
            if position is None or (event.f, event.error) == ("poll", NO_EVENTS):
                return self
            return self._at(thread, position._replace(is_open=False))
        if event.f == "watch":
            return self._at(thread, Position(event.value["prefix"], event.value["after"], True))
        if event.f == "poll" and position is not None:
            responses = event.value["responses"]
            kept_from = compacted(responses)
            revision = max(position.revision, reached(responses), kept_from - 1)
            moved = self._at(thread, Position(position.prefix, revision, not kept_from))
            return replace(moved, latest=max(self.latest, reached(responses)))
        return replace(self, latest=max(self.latest, event.value.get("revision") or 0))

    def _at(self, thread: Thread | None, position: Position) -> WatchOps:
        return replace(self, positions={**self.positions, thread: position})


def _place_at_node(ctx: Context, thread: Thread) -> int:
    node = ctx.node_of(thread)
    return [each for each in ctx.threads if ctx.node_of(each) == node].index(thread)


def _in_snapshot(operation: OpPair, keys: Collection[Key]) -> list[Key]:
    if operation.f != "snapshot":
        return []
    return [key for key in keys if (key or "").startswith(operation.invoke.value["prefix"])]
