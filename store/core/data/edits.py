"""Edits that only a replica can make, because each is an event of that replica on top of its own record.

*Exactly once.* A repeated question (a retry, or a duplicate in the network) has no second effect: a replica
remembers the outcomes in sessions (Ongaro 2014, section 6.3), which live as long as its process. A question
from before a restart names an unknown session, and has no effect.

*Unique events.* The events are counted in the name of an actor: see actor.py. Its first number for a key is
the clock's microseconds, which is above all numbers that it can have used before a tombstone was dropped.
"""

from __future__ import annotations

from typing import Final

from stormcellar.store.core.component import Component, NodeContext
from stormcellar.store.core.data import counters, sets, siblings
from stormcellar.store.core.data.actor import Actor
from stormcellar.store.core.data.age import TOO_OLD, is_too_old
from stormcellar.store.core.data.record import merge, too_large, wrong_kind
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import (
    Add,
    AddRemove,
    Assign,
    Count,
    DataRecord,
    Edit,
    Elements,
    Session,
    Siblings,
    Unable,
    Update,
    Updated,
)
from stormcellar.store.core.replica import DATA, Replica
from stormcellar.store.core.reserve import edit_only_removes

SESSIONS_MAX: Final = 1_000
REMEMBERED_MAX: Final = 4_096
"""Edits in one session."""

_HOLDS: Final[dict[type[Edit], type[DataRecord]]] = {Assign: Siblings, Add: Count, AddRemove: Elements}


class _Outcomes:
    """The outcomes of a session's edits; None is success. Outcomes up to `forgotten` are unknown."""

    __slots__ = ("by_rid", "forgotten")

    def __init__(self) -> None:
        self.by_rid: dict[int, Unable | None] = {}
        self.forgotten = 0

    def note(self, rid: int, outcome: Unable | None) -> None:
        self.by_rid[rid] = outcome
        if len(self.by_rid) > REMEMBERED_MAX:
            oldest = next(iter(self.by_rid))
            del self.by_rid[oldest]
            self.forgotten = max(self.forgotten, oldest)


class Edits(Component):
    def __init__(self, node: NodeContext, replica: Replica, actor: Actor) -> None:
        self.questions = {Update: self._update}
        self._node = node
        self._replica = replica
        self._actor = actor
        self._sessions: dict[int, _Outcomes] = {}
        self._last_event = 0

    def _update(self, peer: str, question: Update) -> None:
        """A question with a forgotten outcome is an old duplicate, and gets no answer."""
        rid, key = question.rid, question.key
        outcomes = self._sessions.get(question.session)
        if outcomes is None:
            self._node.send(peer, Session(rid, self._open_session()))
            return
        if rid not in outcomes.by_rid:
            if rid <= outcomes.forgotten:
                return
            # If the record is damaged, the node answers that; a duplicate must not be carried out then
            # either.
            outcomes.note(rid, Unable(rid, "unavailable"))
            outcomes.by_rid[rid] = self._carry_out(question)
        refused = outcomes.by_rid[rid]
        if refused is not None:
            self._node.send(peer, refused)
            return
        try:
            held = self._replica.record(key)
        except DamagedRecord:
            return  # the edit was made, so the answer must not deny it
        if held is not None:
            self._node.journal.when_durable(DATA + key, peer, Updated(rid, held))

    def _open_session(self) -> int:
        name = self._node.rng.getrandbits(62) | 1
        self._sessions[name] = _Outcomes()
        if len(self._sessions) > SESSIONS_MAX:
            del self._sessions[next(iter(self._sessions))]
        return name

    def _carry_out(self, question: Update) -> Unable | None:
        rid, key, edit = question.rid, question.key, question.edit
        held = self._replica.record(key)
        code = self._node.write_refusal(uses_reserve=edit_only_removes(held, edit))
        if code is not None:
            return Unable(rid, code)
        if is_too_old(self._node, question.since_ms):
            return Unable(rid, "unavailable", TOO_OLD)
        wanted = _HOLDS[type(edit)]
        if held is not None and type(held) is not wanted:
            if text := wrong_kind(key, held, wanted, self._node.wall // 1_000_000):
                return Unable(rid, "bad-request", text)
            held = None
        if question.seen is not None and type(question.seen) is wanted:
            held = merge(held, question.seen)
        edited = self._edited(held, edit)
        if isinstance(edited, str):
            return Unable(rid, "too-large", edited)
        if text := too_large(held, edited, question.bytes_max):
            return Unable(rid, "too-large", text)
        self._replica.merge_in(key, edited)
        return None

    def _edited(self, held: DataRecord | None, edit: Edit) -> DataRecord | str:
        """The record with `edit`, or the reason why it is impossible."""
        match edit:
            case Add(by):
                assert held is None or isinstance(held, Count)
                added = counters.add(held, self._actor.name, by)
                return added or "this replica's part of the counter is full"
            case AddRemove(add, remove):
                assert held is None or isinstance(held, Elements)
                changed = sets.change(held, self._actor.name, self._first_event(), add, remove)
                self._last_event = max(self._last_event, dict(changed.seen).get(self._actor.name, 0))
                return changed
            case Assign(context, value):
                assert held is None or isinstance(held, Siblings)
                return self._assigned(held, siblings.read_context(context), value)

    def _assigned(
        self, held: Siblings | None, context: dict[str, int], value: bytes | None
    ) -> Siblings | str:
        stamp = self._node.stamp()
        edited = siblings.assign(held, self._actor.name, self._first_event(), stamp, context, value)
        count = siblings.count(edited)
        if count > siblings.SIBLINGS_MAX and (held is None or count > siblings.count(held)):
            return f"it has {count - 1} siblings already: read them, and write with the context of that"
        for actor, seen, _ in edited.entries:
            if actor == self._actor.name:
                self._last_event = max(self._last_event, seen)
        return edited

    def _first_event(self) -> int:
        micros = self._node.stamp()[0]
        return max(micros, self._last_event + 1)
