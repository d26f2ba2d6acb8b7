"""The wording of notes (`checkers/notes.py`). Nothing depends on these sentences but their readers."""

from __future__ import annotations

import signal
from collections.abc import Iterable
from functools import singledispatch
from typing import Final

from stormcellar.checkers.notes import (
    Accepted,
    Aftermath,
    Awaiting,
    DataElsewhere,
    Departure,
    EarlierFault,
    FatalSignal,
    LeftScript,
    LesserDifference,
    NodeCrashed,
    NodeExited,
    NotCompared,
    Note,
    NotJudged,
    OutdatedName,
    PatternTested,
    RefusedToStart,
    Remark,
    ServedBefore,
    WaitExpired,
)
from stormcellar.checkers.operations import counted, joined
from stormcellar.escape import brief

AWAITED: Final = {
    Awaiting.SUCCESSOR: "another node to take over",
    Awaiting.FIRST_CHANGE: "the new leader to acknowledge a change without the old one",
    Awaiting.PROGRESS: "enough acknowledged changes, before the next step of its situation",
    Awaiting.REQUESTS: "each node to get a read and a change during a fault",
    Awaiting.SERVICE: "the nodes to be back and to serve",
    Awaiting.NAME_OF_LEADER: "the description to name the leader",
    Awaiting.ONE_LEADER: "a single leader, and for the deposed ones to be healthy",
    Awaiting.WHOLENESS: "the cluster to be whole after the last incident",
    Awaiting.END: "the final operations",
}


@singledispatch
def in_words(note: Note) -> str:
    raise NotImplementedError(f"the note {type(note).__name__} has no wording")


@in_words.register
def _accepted(note: Accepted) -> str:
    return f"accepted by {note.text!r}: {note.summary}"


@in_words.register
def _data_elsewhere(note: DataElsewhere) -> str:
    return (
        f"the application keeps data in {note.name}, a database that is neither compared nor restored; give "
        "it a SQLite(), a Postgres() or a MySQL() instead, or add "
        f"Service(outside=[{note.name!r}]) if those data do not matter"
    )


@in_words.register
def _outdated_name(note: OutdatedName) -> str:
    return f"{note.text!r} is an old name; replace it with the line: {note.name}"


@in_words.register
def _lesser_difference(note: LesserDifference) -> str:
    return f"a lesser difference, which does not fail the test: {note.sentence}"


@in_words.register
def _not_compared(note: NotCompared) -> str:
    return (
        f"not compared: {', '.join(note.columns)}, whose values differ each time, so a lost update would not "
        "show there; a rule can check that"
    )


@in_words.register
def _not_judged(note: NotJudged) -> str:
    if not note.ignore:
        return f"not compared, because {note.reason}"
    names = ", ".join(f'"{name}"' for name in note.ignore)
    return f"not compared, because {note.reason}; if that does not matter, use @journey(ignore=[{names}])"


@in_words.register
def _left_script(note: LeftScript) -> str:
    return (
        "the run could not follow its schedule, because "
        f"{note.sender} never sent {brief(note.shape)} to {note.receiver}"
    )


@in_words.register
def _node_crashed(note: NodeCrashed) -> str:
    return f"{note.node} exited by itself at {note.at_s:.1f} s"


@in_words.register
def _fatal_signal(note: FatalSignal) -> str:
    return f"a process of {note.crash.node} has died of a signal"


@in_words.register
def _refused_to_start(note: RefusedToStart) -> str:
    return f"{note.node} has refused to start again"


@in_words.register
def _departure(note: Departure) -> str:
    if note.successor:
        return (
            f"we started {note.node} again, but it led beside its successor {note.successor} and nothing "
            "demoted it, so we stopped it"
        )
    if note.is_reboot:
        event = f"the host {note.node} rebooted"
    elif note.status is None:
        event = f"{note.subject} stopped"
    elif note.status >= 0:
        event = f"{note.subject} stopped with status {note.status}"
    else:
        names = {int(each): each.name for each in signal.Signals}
        event = f"{note.subject} was stopped by {names.get(-note.status, f'signal {-note.status}')}"
    return f"{event}, and stayed down" if note.stays_down else event


@in_words.register
def _aftermath(note: Aftermath) -> str:
    return "; ".join(aftermath_lines(note))


def aftermath_lines(note: Aftermath) -> list[str]:
    """One on the state of the cluster, one on what we have left in it, and two for each start that we have
    taken back."""
    facts = list(note.problems or ["every node serves"])
    if len(note.leaders) == 1:
        facts.append(f"{note.leaders[0]} leads")
    elif note.leaders:
        facts.append(f"{joined(note.leaders)} lead")
    state = "is not whole" if note.problems else "is whole"
    lines = [
        f"the cluster {state}: {'; '.join(facts)}",
        f"we have left {'; '.join(note.leftovers) or 'nothing in it'}",
    ]
    for departure in note.taken_back:
        node, successor = departure.node, departure.successor
        advice = (
            f"do not start {node} as it is, or it will lead again; save any writes that only {node} has "
            f"received, and then rebuild it as a follower of {successor}"
        )
        lines += [in_words(departure), advice]
    return lines


@in_words.register
def _node_exited(note: NodeExited) -> str:
    return note.account


@in_words.register
def _pattern_tested(note: PatternTested) -> str:
    outcome = "disappears" if note.is_cause else "stays"
    return f"without the {note.name} in {note.table}, the failure {outcome}"


@in_words.register
def _remark(note: Remark) -> str:
    return note.text


@in_words.register
def _earlier_fault(note: EarlierFault) -> str:
    return f"in an earlier round, the fault {note.fault} has hit {', '.join(note.nodes)}"


@in_words.register
def _served_before(note: ServedBefore) -> str:
    return "the same nodes have played earlier rounds, and still have to serve what they served then"


@in_words.register
def _wait_expired(note: WaitExpired) -> str:
    return f"at {note.at_s:.1f} s, the run gave up waiting for {AWAITED[note.event]}"


def expired_waits(notes: Iterable[Note]) -> list[str]:
    """One sentence for each kind of wait, because a long run may have hundreds of them."""
    by_event: dict[Awaiting, list[WaitExpired]] = {}
    for note in notes:
        if isinstance(note, WaitExpired):
            by_event.setdefault(note.event, []).append(note)
    sentences = []
    for first, *later in by_event.values():
        again = f", and did so {counted(len(later), 'more time')}" if later else ""
        sentences.append(in_words(first) + again)
    return sentences
