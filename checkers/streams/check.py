"""The checker of logs, and its verdict."""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, chain
from typing import Any, Final

from stormcellar.checkers.accounting import Scope
from stormcellar.checkers.history import NEMESIS, Op, OpPair, pair
from stormcellar.checkers.kinds import by_kind
from stormcellar.checkers.models import Value
from stormcellar.checkers.operations import (
    OF_THE_CLIENT,
    SHOWN,
    counted,
    keys_of,
    last_end,
    refuse_others,
    some,
    with_losses,
)
from stormcellar.checkers.remedies import DRAIN
from stormcellar.checkers.streams import contents
from stormcellar.checkers.streams.accesses import ASSIGN, NAMES, SUBSCRIBE, Placed
from stormcellar.checkers.streams.cycles import CYCLE, Dependencies
from stormcellar.checkers.streams.doubts import Doubts
from stormcellar.checkers.streams.logs import Log, Logs, Violation, named
from stormcellar.checkers.streams.order import SKIPPED, Clients
from stormcellar.checkers.unknown_writes import UnknownWrite, naming_both
from stormcellar.checkers.verdict import CLAIM, Status, Verdict

OPEN_LIMIT_S: Final = 30.0
"""For how long a transaction may stay open by default. It equals the default recovery limit of a run."""
WORST_FIRST: Final = (
    contents.LOST,
    contents.UNEXPECTED,
    "reused offset",
    contents.UNSEEN,
    "duplicate",
    contents.PRECOMMITTED,
    CYCLE,
    "ignored condition",
    SKIPPED,
    "reordered send",
    "wrong order",
    "repeated message",
    "time that went back",
)
"""Wrong contents of a log harm all its consumers, so they come before the wrong steps of a single client."""


class Streams:
    """A `Checker` of the operations `send`, with the value [["send", key, message]], answered with
    [["send", key, [offset, message]]], and `poll`, answered with [["poll", {key: [[offset, message], ...]}]].
    A `txn` has several such steps. Each message is sent once, and its offset may be None. `assign` and
    `subscribe` have the list of the logs that their process polls from then on.

    A poll may name the offset after which it reads: [["poll", key, offset]]. So may a `follow`, by a
    subscription that stays open, and a `project`, which returns what a read model has of the log. A `send`
    names the last offset that the log must have, and may be repeated. 0 is the beginning. Messages may have
    the time of their append as a third element.

    An open transaction may hold later messages back, until `open_limit_s` have passed without sends and
    faults. Unless it `records_moves`, the history's format lacks `rebalance-log` and `seek-to-beginning?`. If
    the history `is_excerpt`, clients may have sent and polled messages that it does not show.

    Invalid: one of the anomalies in docs/reference/checkers/README.md. Unknown: no client polled the last
    committed messages of a log, nor found its end, or something that the history does not show may explain
    an anomaly. Vacuous: nothing was sent and polled.

    `details`: `sent` (acknowledged), `polled` (distinct messages), `unseen` (committed messages after the
    last polled one), and if invalid `anomalies` (their number by name), `explanation` and `operations`.
    `unproved` has the number of anomalies that may have another explanation, by name, and `behind` the logs
    that later polls could settle. If offsets are named, `lag_s`: for how long a message had been acknowledged
    that a poll did not return yet. With transactions, `interleaved`: the number of those whose sends fit no
    serial order, which is allowed.
    """

    name = "streams"
    scope = Scope((*NAMES, ASSIGN, SUBSCRIBE), harmless=OF_THE_CLIENT)

    def __init__(
        self, *, open_limit_s: float = OPEN_LIMIT_S, records_moves: bool = True, is_excerpt: bool = False
    ) -> None:
        self._open_limit_s = open_limit_s
        self._records_moves = records_moves
        self._is_excerpt = is_excerpt

    def check(self, history: list[Op]) -> Verdict:
        operations = pair(history)
        logs = Logs(operations, has_all_sends=not self._is_excerpt)
        if logs.by_key or not any(operation.f in NAMES for operation in operations):
            refuse_others(operations, logs.by_key, "a log", (*self.scope.judged, *OF_THE_CLIENT))
        found, held_back = self._violations(logs, operations, history)
        unseen = _unseen(logs)
        details: dict[str, Any] = {
            "sent": sum(len(_acknowledged(log)) for log in logs.by_key.values()),
            "polled": sum(len(log.polled) for log in logs.by_key.values()),
            "unseen": sum(map(len, unseen.values())),
        }
        if behind := held_back | unseen.keys():
            details["behind"] = sorted(behind)
        if logs.names_offsets:
            details["lag_s"] = _lag_s(logs)
        if _has_transactions(logs):
            dependencies = Dependencies(logs)
            found += dependencies.violations()
            details["interleaved"] = dependencies.interleaved()
        found.sort(key=lambda violation: WORST_FIRST.index(violation.name))
        proved = [violation for violation in found if not violation.doubt]
        unproved = [violation for violation in found if violation.doubt]
        if unproved:
            details["unproved"] = dict(Counter(violation.name for violation in unproved))
        if proved:
            verdict = self._invalid(proved, details)
            unknown = _unknown_send(logs, proved[0])
            return verdict if unknown is None else naming_both(verdict, unknown, history)
        if unproved:
            return Verdict(self.name, Status.UNKNOWN, f"{unproved[0].text}, but {unproved[0].doubt}", details)
        if unseen:
            return Verdict(self.name, Status.UNKNOWN, _unseen_in_words(logs, unseen), details)
        if not details["sent"] or not details["polled"]:
            return Verdict(self.name, Status.VACUOUS, "no message was both sent and polled", details)
        return Verdict(self.name, Status.VALID, _valid_in_words(logs, details), details)

    def further_kinds(self, history: list[Op]) -> Iterator[Verdict]:
        """Implements `StopsEarly`. Behind the proved kinds, it may be unknown whether there is another."""
        details = self.check(history).details
        for name in details.get("unproved", {}):
            if name not in details.get("anomalies", {}):
                text = f"the history may also have the anomaly {name}, but does not show enough to prove it"
                yield Verdict(self.name, Status.UNKNOWN, text, {"unproved": details["unproved"]})

    def _violations(
        self, logs: Logs, operations: Sequence[OpPair], history: Sequence[Op]
    ) -> tuple[list[Violation], set[str]]:
        """All but the cycles, and the logs in which an open transaction may hold messages back."""
        sends_end = last_end(access.operation for access in logs.accesses() if access.is_send)
        faults_end = max([place for place, op in enumerate(history) if op.process == NEMESIS], default=-1)
        quiet_from = max(sends_end, faults_end)
        clients = Clients(operations, logs, quiet_from, self._records_moves, self._is_excerpt)
        drained = {} if logs.names_offsets else _drained(clients, operations, quiet_from)
        missing = chain(
            contents.missing_at_the_end(logs),
            contents.passed_over(logs, clients.gaps),
            contents.vanished(logs, clients.gaps),
            contents.unseen(logs, drained),
        )
        doubts = Doubts(history, operations, logs, clients.gaps, self._open_limit_s, self._is_excerpt)
        losses = _each_once(map(doubts.weighed, missing))
        lost = {message for message, loss in losses.items() if not loss.doubt}
        wrong = [*logs.conflicts, *contents.unexpected(logs), *contents.precommitted(logs)]
        return [*losses.values(), *wrong, *clients.skips(lost), *clients.violations], doubts.held_back

    def _invalid(self, found: Sequence[Violation], details: dict[str, Any]) -> Verdict:
        """The explanation has an example of each anomaly, before any further ones."""
        examples: dict[str, Violation] = {}
        for violation in found:
            examples.setdefault(violation.name, violation)
        worst = found[0]
        texts = dict.fromkeys(violation.text for violation in (*examples.values(), *found[:SHOWN]))
        details["anomalies"] = dict(Counter(violation.name for violation in found))
        details["explanation"] = list(texts)[: max(SHOWN, len(examples))]
        details["operations"] = _shown(worst)
        details[CLAIM] = worst.text
        details |= by_kind(
            {name: f"{name}: {each.text}" for name, each in examples.items()},
            {
                name: {CLAIM: each.text, "explanation": [each.text], "operations": _shown(each)}
                for name, each in examples.items()
            },
        )
        which = "" if len(found) == 1 else "; the worst"
        text = f"{counted(len(found), 'violation')}{which} ({worst.name}): {worst.text}"
        return Verdict(self.name, Status.INVALID, text, details)


def _shown(violation: Violation) -> list[dict[str, Any]]:
    first = violation.operations[0]
    is_loss = violation.name in (contents.LOST, contents.UNSEEN) and first.outcome == "ok"
    return with_losses(violation.operations, [first] if is_loss else ())


def _each_once(losses: Iterable[Violation]) -> dict[tuple[str, Value], Violation]:
    """The first violation about each message, and a proved one if there is any."""
    found: dict[tuple[str, Value], Violation] = {}
    for loss in losses:
        assert loss.missed is not None
        if found.setdefault(loss.missed, loss).doubt and not loss.doubt:
            found[loss.missed] = loss
    return found


def _drained(clients: Clients, operations: Sequence[OpPair], quiet_from: int) -> dict[str, OpPair]:
    """The poll that has found the end of each log, after all sends and faults. If polls of named logs are
    marked as final, each node that was asked must have answered, because the others may only lag."""
    finals: dict[str, dict[str | None, OpPair]] = {}
    for operation in operations:
        if operation.f == "poll" and operation.invoke.final is True:
            for key in keys_of(operation):
                finals.setdefault(key, {})[operation.node] = operation
    if finals:
        return {
            key: min(by_node.values(), key=lambda poll: poll.start)
            for key, by_node in finals.items()
            if all(poll.outcome == "ok" for poll in by_node.values())
        }
    return clients.drained(quiet_from)


def _has_transactions(logs: Logs) -> bool:
    """Whether any operation does more than send one message, or than poll."""
    several = (accesses for accesses in logs.operations.values() if len(accesses) > 1)
    return any(access.is_send for accesses in several for access in accesses)


def _acknowledged(log: Log) -> list[Placed]:
    return [sent for sent in log.committed.values() if sent.seen.outcome == "ok"]


def _unseen(logs: Logs) -> dict[str, list[Placed]]:
    """By log, the committed messages that no poll has returned or passed over. If offsets are named, the
    acknowledged ones after which no final poll began, too."""
    finals = contents.whole_reads(logs) if logs.names_offsets else {}
    found = {}
    for key, log in logs.by_key.items():
        unseen = contents.unpolled(log)
        if logs.names_offsets:
            unseen = [*_acknowledged(log), *(sent for sent in unseen if sent.seen.outcome != "ok")]
        if key in finals:
            last = finals[key][-1]
            unseen = [sent for sent in unseen if not contents.is_before(_proof(logs, key, sent), last)]
        if unseen:
            found[key] = unseen
    return found


def _proof(logs: Logs, key: str, sent: Placed) -> Placed:
    return sent if sent.seen.outcome == "ok" else logs.proof_of(key, sent.message) or sent


def _unseen_in_words(logs: Logs, unseen: dict[str, list[Placed]]) -> str:
    messages = [sent for of_log in unseen.values() for sent in of_log]
    kind = "acknowledged" if all(sent.seen.outcome == "ok" for sent in messages) else "committed"
    count, where = counted(len(messages), f"{kind} message"), some(list(unseen), named)
    if logs.names_offsets:
        return (
            f"no poll that is marked as final read {where} from the beginning after the last {count}, so a "
            "later loss would not show; to get a verdict, end with such a poll of each log, or look in the "
            "nodes' logs for the reason why it failed"
        )
    return (
        f"no client polled the last {count} of {where}, and none found the end, which takes an assigned "
        f"consumer whose last poll returns nothing from any log, after all sends and faults; {DRAIN}"
    )


def _valid_in_words(logs: Logs, details: dict[str, Any]) -> str:
    text = f"all {details['sent']:,} acknowledged messages were polled, each at a single offset"
    if count := _only_in_failures(logs):
        text += f"; {count:,} of them only by transactions that failed"
    if details.get("lag_s"):
        text += f"; polls were up to {details['lag_s']:.2f} s behind"
    if details.get("interleaved"):
        text += f"; the sends of {details['interleaved']:,} transactions fit no serial order"
        text += ", which Kafka allows"
    return text


def _only_in_failures(logs: Logs) -> int:
    """The number of acknowledged messages that only failed transactions have polled."""
    left = {
        key: {
            sent.message
            for sent in _acknowledged(log)
            if log.polled.get(sent.message, sent).seen.outcome == "fail"
        }
        for key, log in logs.by_key.items()
    }
    for access in logs.accesses():
        if left[access.key] and not access.is_send and access.operation.outcome != "fail":
            left[access.key].difference_update(entry.message for entry in access.placed)
    return sum(map(len, left.values()))


def _lag_s(logs: Logs) -> float:
    """Of all polls from a named offset."""
    offsets, earliest_ns = {}, {}
    for key, log in logs.by_key.items():
        sent = sorted((each.offset, (each.seen.completion or Op()).time) for each in _acknowledged(log))
        offsets[key] = [offset for offset, _ in sent]
        earliest_ns[key] = list(accumulate([time for _, time in reversed(sent)], min))[::-1]
    lag_ns = 0
    for access in logs.accesses():
        if not access.is_send and access.after is not None and access.operation.outcome == "ok":
            reached = access.placed[-1].offset if access.placed else access.after
            ahead = bisect_right(offsets[access.key], reached)
            if ahead < len(offsets[access.key]):
                lag_ns = max(lag_ns, access.operation.invoke.time - earliest_ns[access.key][ahead])
    return lag_ns / 1e9


def _unknown_send(logs: Logs, violation: Violation) -> UnknownWrite | None:
    """The send of the message that was polled and then missed, if no send of it was acknowledged."""
    seen, later = violation.operations[0], violation.operations[-1]
    if violation.missed is None or (seen.end or 0) > later.start:
        return None
    key, message = violation.missed
    sends = [sent.seen for sent in logs.by_key[key].sends.get(message, ()) if sent.seen.outcome != "fail"]
    if not sends or seen is sends[0] or any(send.outcome == "ok" for send in sends):
        return None
    return UnknownWrite(sends[0], message, seen, later, is_certain=len(sends) == 1)
