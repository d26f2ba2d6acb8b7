"""What a coordinator knows about the deleted registers that acceptors have forgotten (repair/collector.py).

A forgotten register looks as if it had never been written. That misleads a request which has seen the key
before: a retry would make its change again, and a read of several keys would miss a change between its
rounds. Usually such a request is over long before anything can be forgotten. But the clocks of a paused
virtual machine stand still, so its node cannot tell how much time has passed. Acceptors therefore report what
they have forgotten, and that needs no clock:

- *A change that was chosen can only be deleted at a later ballot, or at its own if it is a deletion.* Before
  anybody finds the key forgotten, a majority has raised its `forgotten_counter` to that ballot, and every
  later quorum includes one of them. So if that ballot is above all reported counters, the change has not been
  forgotten.
- *All owners take part when a register is forgotten*, and each changes its `drops`. So if no owner has
  reported another number during a read, a key that was absent in both rounds was absent in between.

Acceptors of releases up to 0.8 report nothing, so a request also relies on a register for no longer than
`Options.register_memory_nanos` of its own clock.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.messages import Promise, Queried


class Moment(NamedTuple):
    """A point in the life of a request, by this node's clock, its layout, and the news that it has had."""

    at: int
    epoch: int
    news: int


class Forgetting:
    """`counter` is the highest `forgotten_counter` that an acceptor has reported."""

    def __init__(self, node: NodeContext) -> None:
        self.counter = 0
        self._node = node
        self._memory_nanos = node.options.register_memory_nanos
        self._drops: dict[str, int] = {}
        self._news = 0

    def hear_promises(self, promises: list[tuple[str, Promise]]) -> None:
        for _, promise in promises:
            self.counter = max(self.counter, promise.forgotten_counter)
        self.hear_drops(promises)

    def hear_drops(self, answers: Iterable[tuple[str, Promise | Queried]]) -> None:
        for peer, answer in answers:
            if self._drops.get(peer, 0) != answer.drops:
                self._drops[peer] = answer.drops
                self._news += 1

    def now(self) -> Moment:
        return Moment(self._node.now, self._node.epoch, self._news)

    def is_long_ago(self, at: int) -> bool:
        return self._node.now - at >= self._memory_nanos

    def may_hide_change(self, proposed_at: int, deletion_counter: int) -> bool:
        """Whether a change may have left no trace, if its key cannot be deleted below `deletion_counter`."""
        return self.counter >= deletion_counter or self.is_long_ago(proposed_at)

    def has_news_since(self, moment: Moment) -> bool:
        """Whether an owner of the keys that were found absent may have forgotten anything since."""
        return (moment.epoch, moment.news) != (self._node.epoch, self._news)
