"""Whether the other owners know the locks of transactions. A node of an earlier release drops these locks
from the registers that it changes, so transactions need a confirmation by every owner. So do transactions
that do not lock their first key; until then, all lock it. And so do buckets of streams, which an earlier
release cannot read in the layout, revisions and expiry, which it drops, and the messages for many registers.

From its start on, a node asks the owners until all have confirmed. It stores the confirmations, as some
owners may be down at its next start. No owner has to be up for this once one of the others has its
confirmation, because each response also names the owners that its sender has heard of. A newcomer confirms
in its response to a ping, before its join begins, so it may crash at any time after that. So may a node of
the first layout once it serves, because it confirms when it registers with the others.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import dropwhile, takewhile
from typing import Final

from stormcellar.store.core.component import Component, NodeContext, RequestContext
from stormcellar.store.core.messages import Compare, Failed, Note, Pong, Response
from stormcellar.store.core.options import MS
from stormcellar.store.core.procedure import Procedure, Sleep, ask, run_all

KNOW_LOCKS: Final = "m/know-locks"
"""Storage key of the owners that know the locks of transactions."""
KNOW_CHANGES: Final = "m/know-changes"
"""Storage key of those that know `Lock.unless_changed`, too. They need not be among the others."""
KNOW_STREAMS: Final = "m/know-streams"
"""Storage key of those that know buckets of streams and all before."""
KNOW_REVISIONS: Final = "m/know-revisions"
"""Storage key of those that know revisions, expiry and watches of registers, and all before."""
KNOW_BULK: Final = "m/know-bulk"
"""Storage key of those that know the messages for many registers, and all before."""
FEATURES: Final = {
    KNOW_LOCKS: "transactions",
    KNOW_CHANGES: "these transactions",
    KNOW_STREAMS: "streams",
    KNOW_REVISIONS: "revisions, watches, or a TTL at level linearizable",
    KNOW_BULK: "creating many keys at once",
}
"""What an earlier release does not support, oldest first."""
ANSWER_NANOS: Final = 2_000 * MS
AGAIN_NANOS: Final = 50 * MS
"""The wait before an owner that could not answer yet is asked again."""
UPDATED_NANOS: Final = 500 * MS
"""The wait before an owner of an earlier release is asked again, or the others about a silent one."""
POLL_NANOS: Final = 5 * MS
NEWCOMERS_MAX: Final = 1_000


class Features(Component):
    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._know = {
            feature: {node.name, *(node.journal.readable_note(feature) or ())} for feature in FEATURES
        }
        self._outdated: set[str] = set()
        """The owners that have answered as an earlier release does."""
        self._asked: set[str] = set()
        self._asks_others = False
        self._newcomers: dict[str, Pong] = {}
        """The latest response to a ping from each instance that is not an owner yet."""

    def start(self) -> None:
        for peer in self._unknown():
            if peer not in self._asked:
                self._asked.add(peer)
                self._node.begin(self._ask(peer))
        if self._asked and not self._asks_others:
            self._asks_others = True
            self._node.begin(self._ask_others())

    def layout_changed(self) -> None:
        for known in self._know.values():
            known.intersection_update((self._node.name, *self._node.placement.names))
        for name, pong in self._newcomers.copy().items():
            if pong.instance_id in self._node.placement.instance_ids(name):
                del self._newcomers[name]
                if pong.streams:
                    self._confirm(_newest(True, pong.streams, pong.revisions, pong.bulk), [name])
        self.start()

    def observe(self, peer: str, pong: Pong) -> None:
        if not pong.instance_id or pong.instance_id not in self._node.placement.instance_ids(peer):
            self._newcomers[peer] = pong
            if len(self._newcomers) > NEWCOMERS_MAX:
                del self._newcomers[next(iter(self._newcomers))]

    def registers(self, owner: str, bulk: bool = False) -> None:
        """Notes that `owner` has confirmed revisions with its registration, and perhaps `bulk`."""
        self._confirm(KNOW_BULK if bulk else KNOW_REVISIONS, [owner])

    def has_answered(self, newcomer: str, instance_id: int) -> bool:
        """Whether this node will know what the release of `newcomer` supports when it becomes an owner."""
        pong = self._newcomers.get(newcomer)
        return pong is not None and pong.instance_id in (0, instance_id)

    def confirmed(self, feature: str = KNOW_STREAMS) -> tuple[str, ...]:
        """The owners that support `feature`."""
        return tuple(sorted(self._known(feature)))

    def _known(self, feature: str) -> set[str]:
        return set().union(*[self._know[later] for later in dropwhile(feature.__ne__, FEATURES)])

    def _confirm(self, feature: str, names: Iterable[str]) -> None:
        new = set(names).intersection(self._node.placement.names) - self._known(feature)
        if new:
            self._know[feature] |= new
            self._node.journal.put(feature, Note(sorted(self._know[feature])))

    def _unknown(self, feature: str = KNOW_BULK) -> list[str]:
        """The owners that have not confirmed."""
        known = self._known(feature)
        return [name for name in self._node.placement.names if name not in known]

    def know_changes(self) -> bool:
        """Whether transactions need not lock their first key."""
        return not self._unknown(KNOW_CHANGES)

    def know_revisions(self) -> bool:
        return not self._unknown(KNOW_REVISIONS)

    def know_bulk(self) -> bool:
        return not self._unknown(KNOW_BULK)

    def _ask(self, peer: str) -> Procedure[None]:
        """Ask `peer` until it has confirmed, or is no longer an owner."""
        while peer in self._unknown():
            yield from self._ask_once(peer)
            yield Sleep(UPDATED_NANOS if peer in self._outdated else AGAIN_NANOS)
        self._asked.discard(peer)

    def _ask_others(self) -> Procedure[None]:
        """While owners stay silent, ask those that have confirmed what they have heard from them."""
        yield Sleep(UPDATED_NANOS)
        while self._unknown():
            if not self._outdated.issuperset(self._unknown()):
                others = [name for name in self.confirmed() if name != self._node.name]
                yield from run_all([self._ask_once(name, about_others=True) for name in others])
            yield Sleep(UPDATED_NANOS)
        self._asks_others = False

    def _ask_once(self, peer: str, about_others: bool = False) -> Procedure[None]:
        """`about_others`: also note the owners that `peer` has heard of. A healthy cluster never needs
        that."""
        question = Compare(self._node.next_rid(), self._node.epoch, (0,), registers=True)
        answer = yield from ask(peer, question, ANSWER_NANOS)
        is_outdated = answer is not None and not (answer.revisions and answer.bulk)
        (self._outdated.add if is_outdated else self._outdated.discard)(peer)
        if answer is not None and answer.registers:
            self._confirm(
                _newest(answer.one_lock_less, answer.streams, answer.revisions, answer.bulk), [peer]
            )
            if about_others:
                self._confirm(KNOW_BULK, answer.confirmed_bulk)
                self._confirm(KNOW_REVISIONS, answer.confirmed_revisions)
                self._confirm(KNOW_STREAMS, answer.confirmed)

    def when_known(
        self, c: RequestContext, feature: str, procedure: Procedure[Response]
    ) -> Procedure[Response]:
        """The result of `procedure`, which begins once all owners have confirmed `feature`."""
        while unknown := self._unknown(feature):
            if outdated := self._outdated.intersection(unknown):
                names = ", ".join(sorted(outdated))
                text = f"{names} must be updated first: earlier releases do not support {FEATURES[feature]}"
                return Failed(c.request_id, "unavailable", text)
            if c.late():
                names = ", ".join(unknown)
                text = f"{names} must answer once: earlier releases may not support {FEATURES[feature]}"
                return Failed(c.request_id, "unavailable", text)
            yield Sleep(POLL_NANOS)
        return (yield from procedure)


def _newest(*confirmed: bool) -> str:
    """The newest feature of a release that knows locks, and has `confirmed` the later ones like this."""
    return [*FEATURES][len(list(takewhile(bool, confirmed)))]
