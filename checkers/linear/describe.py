"""Calls as JSON and as phrases: the client, the answering node with its faults, and the answer."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from copy import copy
from typing import Any

from stormcellar.checkers.faults import FaultTimeline
from stormcellar.checkers.history import OpPair, decimals_for, in_seconds, span
from stormcellar.checkers.linear.problem import Call
from stormcellar.checkers.models import Model, show
from stormcellar.checkers.models.adapter import Exchange
from stormcellar.checkers.operations import at_server, operation_details


def describe_event(call: Call, faults: FaultTimeline | None = None) -> dict[str, Any]:
    """As `operation_details`. `situation`: the faults that affected the answering node."""
    operation = call.operation
    details = operation_details(operation)
    del details["index"]
    situation = "" if faults is None else faults.situation(operation.server, operation)
    details |= {"value": operation.value, "open_at_the_end": call.end is None, "situation": situation}
    if isinstance(call.value, Exchange):
        details |= {"request": operation.invoke.value, "value": operation.answer}
    return details


class Phrases:
    """Clauses about the calls of one history. Their times are precise enough to tell the events of the
    `shown` calls apart."""

    def __init__(self, model: Model, faults: FaultTimeline, shown: Iterable[Call] = ()) -> None:
        self._model = model
        self._faults = faults
        times_ns = []
        for call in shown:
            times_ns.append(call.operation.invoke.time)
            if call.end is not None and call.operation.completion is not None:
                times_ns.append(call.operation.completion.time)
        self._decimals = decimals_for(times_ns)

    def with_faults(self, faults: FaultTimeline) -> Phrases:
        """The same with only these faults."""
        phrases = copy(self)
        phrases._faults = faults
        return phrases

    def operation(self, call: Call) -> str:
        """`process 3 wrote 12 (14.201 s to 14.204 s) at n2 (cut off from n1 since 8.4 s)`"""
        perhaps = "perhaps " if call.end is None else ""
        did = self._model.in_words(call.f, call.value)
        process, when = call.operation.process, span(call.operation, call.end is None, self._decimals)
        return f"process {process} {perhaps}{did} {when}{self.at_node(call.operation)}"

    def returned(self, call: Call, already: str = "", with_faults: bool = True) -> str:
        """`n3 (cut off from n1 since 24.4 s) returned 665 at 25.112 s`; the process instead of the node if
        that is unknown, or if the call is not a read. `already`: an adverb with a space after it."""
        did = self._model.in_words(call.f, call.value)
        node = self.node(call.operation, with_faults)
        if node and did.startswith("read ") and not call.operation.roams:
            return f"{node} {already}{did.replace('read', 'returned', 1)} {at_end(call, self._decimals)}"
        where = self.at_node(call.operation, with_faults)
        return f"process {call.operation.process} {already}{did} {at_end(call, self._decimals)}{where}"

    def had_acknowledged(self, change: Call, with_faults: bool = True) -> str:
        """`n3 had acknowledged the write of 665 at 24.102 s`"""
        node = self.node(change.operation, with_faults)
        if node and not change.operation.roams:
            return f"{node} had acknowledged {self._change(change)} {at_end(change, self._decimals)}"
        process, when = change.operation.process, at_end(change, self._decimals)
        return f"{self._change(change)} by process {process} had been acknowledged {when}"

    def acknowledged_change(self, change: Call) -> str:
        """`the write of 665 that n3 acknowledged at 24.102 s`"""
        node = self.node(change.operation)
        if node and not change.operation.roams:
            return f"{self._change(change)} that {node} acknowledged {at_end(change, self._decimals)}"
        return f"{self._change(change)}, acknowledged {at_end(change, self._decimals)},"

    def node(self, operation: OpPair, with_faults: bool = True) -> str:
        """The answering node and its faults: `n3 (cut off from n1 and n2 since 24.4 s)`; empty if unknown."""
        node, asked = operation.server, operation.node
        if node is None:
            return ""
        notes = [] if asked in (None, node) else [f"through {asked}"]
        if with_faults and (situation := self._faults.situation(node, operation)):
            notes.append(situation)
        return f"{node} ({'; '.join(notes)})" if notes else node

    def at_node(self, operation: OpPair, with_faults: bool = True) -> str:
        return at_server(self.node(operation, with_faults), operation.roams)

    def _change(self, call: Call) -> str:
        """`the write of 665`"""
        if call.f == "delete":
            return "the delete"
        left = show(self._model.leaves(call.f, call.value))
        return f"the {call.f} {'to' if call.f == 'cas' else 'of'} {left}"


def at_end(call: Call, decimals: int = 3) -> str:
    completion = call.operation.completion
    time = -1 if completion is None else completion.time
    return f"at event {call.end}" if time < 0 else f"at {in_seconds(time, decimals)} s"


def initial_sentence(states: Sequence[str]) -> str:
    """The sentence, without its full stop, that names the possible initial states."""
    if list(states) == [show(None)]:
        return "There was no value at the start"
    return f"The state at the start was {' or '.join(states)}"
