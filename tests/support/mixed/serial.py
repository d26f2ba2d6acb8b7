"""Decides whether the responses for a few linearizable keys have a serial order that respects real time.

It tries all orders (Wing and Gong 1993), and knows nothing of the store. Each operation writes a token of its
own, so a value shows which operations have made it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import combinations
from math import inf
from typing import Final, Literal, NamedTuple

STATES_MAX: Final = 2_000_000


class Step(NamedTuple):
    """`expect` is a condition, and `read` returns the value. `write` replaces it, and `add` appends to it, or
    adds to its number. The `token` stands for the value that these two write, and 0 for a deletion."""

    verb: Literal["expect", "read", "write", "add"]
    key: str
    value: bytes | None = None
    token: int = 0
    ttl_nanos: int = 0


@dataclass(eq=False)
class Operation:
    """The outcome `refuted` means that a condition did not hold, and `failed` that nothing has happened for
    another reason. An operation `follows` its predecessor in a pipeline. One that `demands_expiry` must not
    find an overdue key."""

    label: str
    steps: list[Step]
    begin: int
    end: float = inf
    outcome: Literal["ok", "refuted", "failed", "unknown"] = "unknown"
    follows: Operation | None = None
    demands_expiry: bool = False

    def __str__(self) -> str:
        steps = ", ".join([f"{step.verb} {step.key[-1]} {step.value!r}" + _ttl(step) for step in self.steps])
        return f"{self.begin / 1e9:.4f} to {self.end / 1e9:.4f} s, {self.label}: {steps}: {self.outcome}"

    @property
    def changes(self) -> list[Step]:
        return [step for step in self.steps if step.verb in ("write", "add")]


def _ttl(step: Step) -> str:
    return f" for {step.ttl_nanos / 1e9:g} s" if step.ttl_nanos else ""


class Content(NamedTuple):
    """A value, which may expire from the time `earliest` on, and has expired at `latest`."""

    value: bytes | None = None
    earliest: float = inf
    latest: float = inf


class Values(NamedTuple):
    """How tokens are written, added to a value, and found in one."""

    of: Callable[[int], bytes]
    added: Callable[[bytes | None, bytes], bytes]
    tokens_in: Callable[[bytes], list[int]]


LISTS: Final = Values(
    lambda token: b"%d," % token,
    lambda value, more: (value or b"") + more,
    lambda value: [int(token) for token in value.split(b",")[:-1]],
)
NUMBERS: Final = Values(
    lambda token: b"%d" % (1 << token),
    lambda value, more: b"%d" % (int(value or 0) + int(more)),
    lambda value: [token for token in range(64) if int(value) >> token & 1],
)


class TooHard(Exception):
    """The search has met `STATES_MAX` states."""


def has_serial_order(operations: Sequence[Operation], values: Values, slack_nanos: float = 0) -> bool:
    """A TTL may be off by `slack_nanos`. Raises `TooHard`."""
    required, optional = _relevant(operations, values)
    ordered = [*sorted(required, key=lambda operation: operation.end), *optional]
    keys = sorted({step.key for operation in ordered for step in operation.steps})
    bit_of = {operation.label: 1 << at for at, operation in enumerate(ordered)}
    all_required = (1 << len(required)) - 1
    stack = [(0, (Content(),) * len(keys))]
    seen: defaultdict[tuple[int, tuple[Content, ...]], list[int]] = defaultdict(list)
    while stack:
        done, state = stack.pop()
        if done & all_required == all_required:
            return True
        left = [operation for operation in ordered if not done & bit_of[operation.label]]
        waiting = all_required & ~done
        ready = [
            operation
            for operation in left
            if operation.begin < left[0].end
            and not (operation.follows and bit_of.get(operation.follows.label, 0) & waiting)
        ]
        for operation, after in reversed(
            _choices(ready, dict(zip(keys, state, strict=True)), values, slack_nanos)
        ):
            now_done, now_state = done | bit_of[operation.label], tuple(after.values())
            ways = seen[now_done & all_required, now_state]
            if all(way & ~now_done for way in ways):  # having used up more optional ones never helps
                ways.append(now_done)
                stack.append((now_done, now_state))
        if len(seen) > STATES_MAX:
            raise TooHard
    return False


def _choices(
    ready: Sequence[Operation], state: dict[str, Content], values: Values, slack_nanos: float
) -> list[tuple[Operation, dict[str, Content]]]:
    """The operations that may come next, with the states after them. One that only looks at this very state
    loses nothing by coming first, so then it is the only choice."""
    choices = []
    for operation in ready:
        for after in _results(operation, state, values, slack_nanos):
            if after == state and (operation.outcome == "refuted" or not operation.changes):
                return [(operation, after)]
            choices.append((operation, after))
    return choices


def _relevant(operations: Sequence[Operation], values: Values) -> tuple[list[Operation], list[Operation]]:
    """The operations that have taken effect, and those that may have, as far as that can matter.

    One with an unknown outcome has if its token was seen. Otherwise, it only matters if it can make a key
    absent, or explain why a condition did not hold."""
    seen: set[int] = set()
    for operation in operations:
        for step in operation.steps if operation.outcome == "ok" else ():
            if step.verb in ("expect", "read") and step.value is not None:
                seen.update(values.tokens_in(step.value))
    refuted = [operation for operation in operations if operation.outcome == "refuted"]
    required = [operation for operation in operations if operation.outcome in ("ok", "refuted")]
    optional = []
    for operation in operations:
        if operation.outcome != "unknown":
            continue
        blind = replace(operation, steps=[step for step in operation.steps if step.verb != "read"], end=inf)
        changes = operation.changes
        if any(step.token in seen for step in changes):
            required.append(blind)
        elif any(step.value is None or step.ttl_nanos for step in changes) or _may_refute(blind, refuted):
            optional.append(blind)
    return required, optional


def _may_refute(operation: Operation, refuted: Sequence[Operation]) -> bool:
    changed = {step.key for step in operation.changes}
    later = [other for other in refuted if other.end > operation.begin]
    return any(step.verb == "expect" and step.key in changed for other in later for step in other.steps)


def _results(
    operation: Operation, state: dict[str, Content], values: Values, slack_nanos: float
) -> Iterator[dict[str, Content]]:
    """The states after the operation, for each set of its keys that may have expired before it."""
    keys = sorted({step.key for step in operation.steps})
    due = [
        key for key in keys if state[key].earliest - slack_nanos < operation.end and state[key].earliest < inf
    ]
    overdue = {
        key for key in due if operation.demands_expiry and state[key].latest + slack_nanos < operation.begin
    }
    for count in range(len(due) + 1):
        for expired in combinations(due, count):
            before = state | dict.fromkeys(expired, Content())
            if overdue.issubset(expired) and (after := _result(operation, before, values)) is not None:
                yield after


def _result(operation: Operation, state: dict[str, Content], values: Values) -> dict[str, Content] | None:
    """None if the operation's response does not fit `state`, which it changes."""
    if operation.outcome == "refuted":
        conditions = [step for step in operation.steps if step.verb == "expect"]
        return state if any(state[step.key].value != step.value for step in conditions) else None
    for verb, key, value, _, ttl_nanos in operation.steps:
        if verb == "add":
            state[key] = state[key]._replace(value=values.added(state[key].value, value))
        elif verb == "write" and ttl_nanos:
            state[key] = Content(value, operation.begin + ttl_nanos, operation.end + ttl_nanos + 2e9)
        elif verb == "write":
            state[key] = Content(value)
        elif state[key].value != value:
            return None
    return state
