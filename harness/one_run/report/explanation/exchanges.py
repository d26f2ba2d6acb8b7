"""Chooses the few messages between nodes that may explain a failure, without knowing their protocol."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import Final

from stormcellar.checkers.history import OpPair
from stormcellar.checkers.transactions.accesses import is_transaction
from stormcellar.harness.statements.node_steps import StoredStep

PER_OPERATION: Final = 5
RARE_MAX: Final = 5
RARE_SHARE: Final = 0.25
"""Of the count of the most frequent message."""
_WORD: Final = re.compile(r"\w+(?:[.-]\w+)*")


class Exchange:
    """A sync, or a message with its reply."""

    def __init__(self, step: StoredStep) -> None:
        self.step = step
        self.reply: StoredStep | None = None

    @cached_property
    def words(self) -> set[str]:
        return _words(self.step.text)

    @property
    def steps(self) -> list[StoredStep]:
        return [self.step, self.reply] if self.reply else [self.step]


def exchanges_of(steps: Iterable[StoredStep]) -> list[Exchange]:
    exchanges: list[Exchange] = []
    asked: dict[tuple[str, str, str], Exchange] = {}
    for step in steps:
        if step.is_reply and (request := asked.pop((step.receiver, step.sender, step.call), None)):
            request.reply = step
        elif step.kind != "fault":
            exchanges.append(Exchange(step))
            if step.call and not step.is_reply:
                asked[step.sender, step.receiver, step.call] = exchanges[-1]
    return exchanges


def rare(exchanges: Sequence[Exchange], since_ns: int, moments: Sequence[int]) -> list[Exchange]:
    """The messages of rare kinds, such as votes, that have arrived nearest to one of the `moments`."""
    messages = [each for each in exchanges if each.step.kind == "message" and not each.step.is_routine]
    counts = Counter(each.step.name for each in messages)
    most = max(RARE_MAX, RARE_SHARE * max(counts.values(), default=0))
    arrived = [
        each for each in messages if each.step.arrived_ns is not None and each.step.sent_ns >= since_ns
    ]
    found = [each for each in arrived if counts[each.step.name] <= most]
    found.sort(key=lambda each: min(abs(each.step.sent_ns - moment) for moment in moments))
    return found[:RARE_MAX]


def about(operation: OpPair, exchanges: Sequence[Exchange]) -> list[Exchange]:
    """The first of each kind on each link that has the operation's key during it, or its value later on."""
    invoke, keys, values = operation.invoke, _words(operation.key), _words(operation.invoke.value)
    if is_transaction(invoke.value):
        keys, values = (_words([access[part] for access in invoke.value]) for part in (1, 2))
    elif invoke.f == "cas" and isinstance(invoke.value, list | tuple):
        values = _words(invoke.value[1:])
    later = [exchange for exchange in exchanges if exchange.step.sent_ns >= invoke.time]
    with_key = [exchange for exchange in later if keys & exchange.words]
    with_value = [exchange for exchange in with_key or later if values & exchange.words]
    during = [exchange for exchange in with_key if exchange.step.sent_ns <= end_ns(operation)]
    # What other nodes send about the key meanwhile is mostly for other operations.
    during = [exchange for exchange in during if exchange.step.sender == operation.server] or during
    if values:
        during.sort(key=lambda exchange: not values & exchange.words)
    else:  # a read is explained by those who have responded, so they must not be crowded out
        during.sort(key=lambda exchange: exchange.reply is None)
    firsts: dict[tuple[str, str, str], Exchange] = {}
    for exchange in (*during, *with_value):
        step = exchange.step
        if step.kind == "message" or (step.sender == operation.server and values & exchange.words):
            firsts.setdefault((step.sender, step.receiver, step.name), exchange)
    return list(firsts.values())[:PER_OPERATION]


def end_ns(operation: OpPair) -> int:
    return (operation.completion or operation.invoke).time


def _words(value: object) -> set[str]:
    return set(_WORD.findall(str(value))) - {"None"}
