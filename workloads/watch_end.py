"""Waits at the end of a run until each open watch has delivered the last change of its keys.

Nobody promises when an event arrives. But all faults are healed by then, so a watch that stays open, and
delivers nothing for as long as the recovery limit, has stopped for good.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import PENDING, Answer, Generator, Pending

NO_EVENTS: Final = "no events"
"""The error of a poll to which nothing has arrived. It is no success, because a dead node sends nothing."""
PAUSE_NS: Final = 50_000_000
OF_CONNECTIONS: Final = frozenset(
    {
        *("cut-clients", "heal-clients", "packets", "packets-end", "disconnect", "disconnect-end"),
        *("reset-request", "reset-response", "reset-end", "slow-request", "slow-response", "slow-end"),
        *("power-off", "power-on", "power-step", "power-step-end"),
        *("power-stall", "power-stall-isolate", "power-stall-end"),
    }
)
"""The operations of those faults that may delay a client's connection for minutes, or break it without
telling the client. The silence of a watch that has lived through one is not the server's."""


class Debt(NamedTuple):
    """A watch of the history's `key` has come to `revision`, and still has to deliver the one `until`."""

    key: str | None
    revision: int
    until: int


def debts(history: Sequence[Op]) -> dict[int | str, Debt]:
    """By the process of each open watch that is behind."""
    watches: dict[int | str, tuple[Op, int]] = {}
    latest: dict[str, int] = {}
    for op in history:
        if op.process == NEMESIS:
            if op.f in OF_CONNECTIONS:
                watches.clear()
        elif (op.f, op.type) == ("change", "ok"):
            values = op.value["values"]
            for key in values:
                if values[key] is not None or len(values) == 1:  # otherwise it may have been missing
                    latest[key] = max(latest.get(key, 0), op.value["revision"] or 0)
        elif op.f in ("watch", "poll") and op.type != "invoke":
            if op.f == "watch":
                watches[op.process] = op, op.value["after"]
            if _has_ended(op):
                watches.pop(op.process, None)
            elif op.process in watches:
                opened, revision = watches[op.process]
                watches[op.process] = opened, max(revision, reached(_responses(op)))
    found = {}
    for process, (opened, revision) in watches.items():
        until = max([latest[key] for key in latest if key.startswith(opened.value["prefix"])], default=0)
        if revision < until:
            found[process] = Debt(opened.key, revision, until)
    return found


class CatchUp(Struct, frozen=True):
    """The polls of one client. Once its watch has been silent for `limit_s`, a last poll says so to the
    checker."""

    debts: Mapping[int | str, Debt]
    limit_s: float
    silent_since_ns: int | None = None
    due_ns: int = 0

    def op(self, ctx: Context) -> Answer:
        process = ctx.processes[ctx.threads[0]]
        if (debt := self.debts.get(process)) is None:
            return None
        if not ctx.free:
            return PENDING
        if ctx.time < self.due_ns:
            return Pending(self.due_ns)
        since_ns = ctx.time if self.silent_since_ns is None else self.silent_since_ns
        is_last = ctx.time >= since_ns + self._limit_ns
        value = {"until": debt.until, "silent_s": self.limit_s} if is_last else None
        poll = Op(time=ctx.time, process=process, f="poll", key=debt.key, value=value)
        return poll, replace(self, silent_since_ns=since_ns)

    def update(self, ctx: Context, event: Op) -> Generator:
        debt, since_ns = self.debts.get(event.process), self.silent_since_ns
        if event.type == "invoke" or debt is None or since_ns is None:
            return self
        revision = reached(_responses(event))
        if _has_ended(event) or revision >= debt.until:
            return replace(self, debts={})
        if revision > debt.revision:
            return CatchUp({event.process: debt._replace(revision=revision)}, self.limit_s)
        if "until" in (event.value or {}):
            return replace(self, debts={})
        pause_ns = max(PAUSE_NS, (event.time - since_ns) // 4)
        return replace(self, due_ns=min(event.time + pause_ns, since_ns + self._limit_ns))

    @property
    def _limit_ns(self) -> int:
        return round(self.limit_s * 1e9)


def reached(responses: Sequence[Mapping[str, Any]]) -> int:
    revisions = [event[2] for response in responses for event in response.get("events", ())]
    return max([*revisions, *[response.get("progress", 0) for response in responses]], default=0)


def compacted(responses: Sequence[Mapping[str, Any]]) -> int:
    return max([response.get("compacted", 0) for response in responses], default=0)


def _responses(completion: Op) -> Sequence[Mapping[str, Any]]:
    responses: Sequence[Mapping[str, Any]] = (completion.value or {}).get("responses", ())
    return responses


def _has_ended(completion: Op) -> bool:
    if completion.type != "ok":
        return (completion.f, completion.error) != ("poll", NO_EVENTS)
    return bool(compacted(_responses(completion)))
