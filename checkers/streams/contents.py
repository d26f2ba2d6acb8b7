"""Finds the messages that polls should not have returned, and those that they have missed."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from math import inf
from typing import Final

from stormcellar.checkers.history import OpPair
from stormcellar.checkers.models import Value, show
from stormcellar.checkers.streams.accesses import NAMES, UNTOLD, Access, Placed
from stormcellar.checkers.streams.logs import Log, Logs, Violation, is_seen_before, named
from stormcellar.checkers.streams.order import Gap

LOST: Final = "lost message"
UNSEEN: Final = "unseen message"
UNEXPECTED: Final = "unexpected message"
PRECOMMITTED: Final = "precommitted read"


def unexpected(logs: Logs) -> Iterator[Violation]:
    """Messages that no client can have sent by the time at which they were polled. A history without any send
    has only recorded the consumers, so it does not show that."""
    for key, log in logs.by_key.items():
        for message, polled in log.polled.items():
            sends = [sent.seen for sent in log.sends.get(message, ())]
            possible = [send for send in sends if send.outcome != "fail"]
            if possible and possible[0].start < (polled.seen.end or 0):
                continue
            if possible:
                why = "before its send had begun"
            elif sends:
                why = "although its send had failed (an aborted read)"
            elif logs.has_all_sends:
                why = "which no client can have sent"
            else:
                continue
            text = f"process {polled.seen.process} polled {show(message)} at offset {polled.offset}"
            text += f" of {named(key)}, {why}"
            yield Violation(UNEXPECTED, text, [*(possible or sends)[:1], polled.seen])


def precommitted(logs: Logs) -> Iterator[Violation]:
    """Messages that a transaction has polled after sending them itself. No consumer may see a message before
    its transaction has committed, not even the consumer within that transaction."""
    for accesses in logs.operations.values():
        if len(accesses) == 1:
            continue
        own = {(access.key, access.placed[0].message) for access in accesses if access.is_send}
        for access in accesses:
            log = logs.by_key[access.key]
            for entry in access.placed if own and not access.is_send else ():
                if (access.key, entry.message) in own and not _was_sent_by_another(log, entry):
                    text = f"a transaction of process {access.operation.process} polled {show(entry.message)}"
                    text += f" from {named(access.key)}"
                    text += ", which it had sent itself and not yet committed"
                    yield Violation(PRECOMMITTED, text, [access.operation])


def _was_sent_by_another(log: Log, polled: Placed) -> bool:
    sends = [sent.seen for sent in log.sends[polled.message]]
    return any(send is not polled.seen and send.outcome != "fail" for send in sends)


def passed_over(logs: Logs, gaps: Sequence[Gap] = ()) -> Iterator[Violation]:
    """Committed messages that no poll has returned, although one has returned a later message. The `gaps`
    tell which poll went past them."""
    passers = {
        (gap.key, offset): gap.operation
        for gap in reversed(gaps)
        if gap.before != inf and not gap.doubt
        for offset in logs.by_key[gap.key].between(gap.after, gap.before)
    }
    for key, log in logs.by_key.items():
        if (last := _last_polled(log)) is None:
            continue
        for message, sent in log.committed.items():
            if message not in log.polled and sent.offset != UNTOLD and sent.offset < last.offset:
                poll = passers.get((key, sent.offset), last.seen)
                text = f"no poll returned {show(message)} of {named(key)}, which has offset {sent.offset}"
                text += f", although {_commitment(logs, key, sent)}"
                text += f", and process {poll.process} polled beyond it"
                yield Violation(LOST, text, [sent.seen, poll], (key, message))


def _commitment(logs: Logs, key: str, sent: Placed) -> str:
    """A clause that says why a message that nobody has polled must be there."""
    if sent.seen.outcome == "ok":
        return "it had been acknowledged"
    other = logs.proof_of(key, sent.message) or sent
    return f"{show(other.message)} of the same transaction had been polled"


def unpolled(log: Log) -> list[Placed]:
    """The committed messages that no poll has returned or passed over."""
    last = _last_polled(log)
    return [
        sent
        for message, sent in log.committed.items()
        if message not in log.polled
        if last is None or sent.offset == UNTOLD or sent.offset >= last.offset
    ]


def _last_polled(log: Log) -> Placed | None:
    return max(log.polled.values(), key=lambda polled: polled.offset, default=None)


def unseen(logs: Logs, drained: Mapping[str, OpPair]) -> Iterator[Violation]:
    """Committed messages at the end of a log that no poll has returned. `drained` has the poll that found
    the end of each log, if there is one. A message whose transaction is torn counts as lost."""
    for key, poll in drained.items():
        for sent in unpolled(logs.by_key[key]):
            proof = logs.proof_of(key, sent.message) or sent
            if is_seen_before(proof, poll):
                text = f"no poll returned {show(sent.message)} of {named(key)}, although "
                text += f"{_commitment(logs, key, sent)} before the last poll of process {poll.process} "
                text += "found no more messages"
                name = UNSEEN if sent.seen.outcome == "ok" else LOST
                yield Violation(name, text, [sent.seen, proof.seen, poll], (key, sent.message))


def vanished(logs: Logs, gaps: Sequence[Gap]) -> Iterator[Violation]:
    """Messages that had been polled, but that a consumer missed after it had gone back to the beginning, and
    that nobody has polled since. An empty poll may only be slow, so for one of those, that counts from the
    moment at which the consumer went back."""
    last_polls = _last_polls(logs, {gap.key for gap in gaps if gap.seek is not None})
    for gap in gaps:
        if gap.seek is None:
            continue
        since = gap.seek if gap.before == inf else gap.operation
        log = logs.by_key[gap.key]
        for offset in log.between(gap.after, gap.before):
            polled = last_polls.get((gap.key, log.at[offset].message))
            if polled is not None and is_seen_before(polled, since):
                how = "found no more messages" if gap.before == inf else f"went on to offset {gap.before}"
                text = f"process {gap.operation.process} polled {named(gap.key)} again and {how} "
                text += f"without {show(polled.message)}, which process {polled.seen.process} had polled "
                text += f"at offset {offset}"
                shown = [polled.seen, gap.seek, gap.operation]
                yield Violation(LOST, text, shown, (gap.key, polled.message), gap.doubt or gap.seek_doubt)


def _last_polls(logs: Logs, keys: set[str]) -> dict[tuple[str, Value], Placed]:
    """The poll of each message of these logs that has ended last."""
    polls = (
        [access for access in logs.accesses() if access.key in keys and not access.is_send] if keys else []
    )
    polls.sort(key=lambda access: access.operation.end or 0)
    return {(access.key, entry.message): entry for access in polls for entry in access.placed}


def whole_reads(logs: Logs) -> dict[str, list[Access]]:
    """The final polls of each log that name its beginning, by invocation. An open transaction holds later
    messages back, so with transactions, only the last poll through each node counts."""
    found: dict[str, dict[object, Access]] = defaultdict(dict)
    for access in logs.accesses():
        operation = access.operation
        if access.after == 0 and operation.invoke.final is True and operation.outcome == "ok":
            reader = (operation.f, operation.node) if logs.has_transactions else operation.start
            found[access.key].pop(reader, None)
            found[access.key][reader] = access
    return {key: list(by_reader.values()) for key, by_reader in found.items()}


def missing_at_the_end(logs: Logs) -> Iterator[Violation]:
    """Messages that a final poll from the beginning lacks."""
    for key, finals in whole_reads(logs).items():
        log = logs.by_key[key]
        due = {
            message: sent
            for message, sent in (log.polled | log.committed).items()
            if message not in log.dirty
        }
        for access in finals:
            returned, poll = {entry.message for entry in access.placed}, access.operation
            for message, first in due.items():
                proof = None if message in returned else logs.proof_of(key, message)
                if proof is None or not is_before(proof, access):
                    continue
                text = f"at the end, {NAMES[poll.f]} {named(key)} by process {poll.process} lacks "
                text += show(message) + ("" if first.offset == UNTOLD else f" at offset {first.offset}")
                if message in log.polled and first.seen.outcome != "ok":
                    first = log.polled[message]
                elif first.seen.outcome != "ok":
                    text += f", although {_commitment(logs, key, first)}"
                yield Violation(LOST, text, [first.seen, proof.seen, poll], (key, message))


def is_before(placed: Placed, access: Access) -> bool:
    """Whether the message had been seen when the operation began."""
    return is_seen_before(placed, access.operation)
