"""Notes and failures of a run for the exceptions of its client.

A run has failed if most operations of a kind ended in a bug of the client, as it then shows nothing about
them. Bugs that occur only during faults, or until a node has recovered, are noted, but are no failure. A run
has also failed if the client never found a value, not even one that was acknowledged after the last fault:
its address is probably wrong. Neither hides a violation that is proved regardless of the client's bugs.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from math import inf
from typing import Final, NamedTuple

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.op_errors import ErrorKind, is_held_back, is_op_timeout, kind_of
from stormcellar.checkers.stats import REFUSED, ClientException, client_exceptions
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.interfaces.calls import RETURNED_FALSE, AmbiguousResult
from stormcellar.harness.core.interfaces.fault import restarting
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.one_run.analysis.expected_availability import SETTLING_NS

RETURN_NONE: Final = "if the key does not exist, return None"
"""Only for reads that have succeeded. None for a failed read would claim that the key had no value."""
FAILED_READS: Final = (
    "these reads count as failed, which is right unless the error only says that the key does not exist"
)
GIVE_REASON: Final = "give Refused the database's error, which tells a failure from a key that does not exist"
CHECK_ADDRESS: Final = "it never found a value, so its address is probably wrong"
RETURN_VALUE: Final = "the client must return it"
NAME_SERVER: Final = (
    "if another one answered, return Answer(value, via=NODE); the client must not hide errors"
)
READS: Final = frozenset({"read", "get"})
ENDS_NODES: Final = frozenset({"kill", "stop"})
"""Faults after which nodes do not run before the next operation of the nemesis."""
MISTAKES: Final = ("NameError", "ImportError", "ModuleNotFoundError")
TIMED_OUT: Final = re.compile(r": (\w+ )?(timeout|timed out)\.?( \(|$)", re.IGNORECASE)
"""A timeout of a library that has one class for all its errors. It is no bug of the client."""
_BUGS: Final = (ErrorKind.EXCEPTION, ErrorKind.NO_VALUE, ErrorKind.MISTAKE)
SENTENCES_MAX: Final = 5
SOME: Final = 10
"""One in so many operations outside of faults must end in a bug, as a few may be due to an earlier fault."""


class ClientErrors(NamedTuple):
    """Messages, as in `RunSummary`."""

    failures: list[str]
    notes: list[str]
    violation: Verdict | None = None
    """The verdict if an operation raised a forbidden exception."""
    violations: Sequence[Verdict] = ()
    """One for each of those exceptions."""
    has_wrong_answers: bool = False
    """Whether the client may have recorded results that the system never gave. Otherwise its bugs have only
    left outcomes unknown."""

    def after(self, verdict: Verdict, history: Sequence[Op], sound: Collection[str]) -> ClientErrors:
        """Turns the failures into notes if the run's `verdict` has a violation that they cannot have caused.
        That is one whose operations had ended before the client's first bug, or one of the `sound` checkers,
        which allow for any unknown outcome."""
        if not self.failures or verdict.status is not Status.INVALID:
            return self
        bugs = (place for place, op in enumerate(history) if kind_of(op.error) in _BUGS)
        first_bug = next(bugs, -1)
        for part in verdict.parts:
            is_sound = part.checker in sound and not self.has_wrong_answers
            if part.status is Status.INVALID and (is_sound or _has_ended_before(part, first_bug)):
                return self._replace(failures=[], notes=[*self.failures, *self.notes])
        return self


def _has_ended_before(violation: Verdict, position: int) -> bool:
    """Whether it names its operations, and all of them had ended by that position of the history."""
    operations = violation.details.get("operations")
    if not isinstance(operations, list) or not operations:
        return False
    ends = [each.get("end") if isinstance(each, dict) else None for each in operations]
    return all(isinstance(end, int) and 0 <= end < position for end in ends)


def client_errors(
    history: Sequence[Op],
    entries: Sequence[FaultEntry],
    advice: str,
    forbidden: Collection[str] = (),
    of_nodes: Sequence[str] = (),
) -> ClientErrors:
    """`advice` says how a client should report that the database refused an operation. `forbidden` has the
    names of the exceptions that are bugs of the system, and not of its client. `of_nodes` describes the
    errors that the nodes logged before any fault."""
    found = client_exceptions(history)
    asked = Counter(op.f for op in history if op.type == "invoke")
    violating = [
        each for each in found if each.type in forbidden or each.type.rpartition(".")[2] in forbidden
    ]
    found = [each for each in found if each not in violating]
    worthless = _mostly_raised(_without_recoveries(history, entries), entries) if found else set()
    blind = _never_found(history, entries, _found_no_key) if found else set()
    failures = [op.error for op in history if kind_of(op.error) is ErrorKind.MISTAKE][:1]
    has_wrong_answers = bool(failures or blind)
    notes = []
    for exception in found:
        sentence = _sentence(exception, asked)
        if exception.type.endswith(AmbiguousResult.__name__):
            failures.append(f"the client is broken: {exception.message}")
            has_wrong_answers = True
            continue
        if exception.no_value and not blind.isdisjoint(exception.operations):
            failures.append(f"the client is broken: {sentence}, also after writes; {CHECK_ADDRESS}")
        elif exception.no_value:
            notes.append(f"{sentence}, which counts as no value: {RETURN_NONE}")
        elif exception.refusal and exception.operations.keys() <= READS:
            notes.append(f"{sentence}; {FAILED_READS}")
        elif exception.refusal:
            notes.append(f"{sentence}; if nothing happened then, {advice}")
        elif worthless.isdisjoint(exception.operations) or _is_judged(exception, history):
            notes.append(sentence)
        elif of_nodes and exception.type not in MISTAKES:
            failures.append(f"the nodes logged {of_nodes[0]}, which may be why {sentence}")
        elif entries and exception.type not in MISTAKES and _has_worked(exception, history):
            failures.append(f"the client is broken, or the system has not recovered from a fault: {sentence}")
        else:
            failures.append(f"the client is broken: {sentence}")
    if len(found) > SENTENCES_MAX:
        notes[SENTENCES_MAX:] = ["the other exceptions of the client are in results.json"]
    refused = Counter(op.f for op in history if op.f in READS and op.type == "fail" and op.error == REFUSED)
    for f, count in refused.items():
        notes.append(f"{count:,} of {asked[f]:,} {f} were refused without a reason; {GIVE_REASON}")
    if doubtful := Counter(op.f for op in history if op.type == "ok" and op.error == RETURNED_FALSE):
        notes.append(f"{_shares(doubtful, asked)} returned False, which counts as done: if not, {advice}")
    if not any(op.type == "ok" and op.f in READS and op.value is not None for op in history):
        empty = _never_found(history, entries, _returned_none)
        notes += [f"none of {asked[f]:,} {f} found a value, also after writes: {RETURN_VALUE}" for f in empty]
    notes += _timeouts(history, entries)
    violation = _violation(violating, asked) if violating else None
    violations = [_violation([each], asked) for each in violating]
    return ClientErrors(failures[:SENTENCES_MAX], notes, violation, violations, has_wrong_answers)


def _is_judged(exception: ClientException, history: Sequence[Op]) -> bool:
    """Whether it ended a final read of a scenario, so that the rules report it: a `KeyError` there is more
    often lost data than a broken client. A misspelt name cannot depend on the data."""
    raised = {op.f for op in history if op.incidents and op.incident("exception")}
    return exception.type not in MISTAKES and not raised.isdisjoint(exception.operations)


def _has_worked(exception: ClientException, history: Sequence[Op]) -> bool:
    """Whether one of its operations also succeeded. After a fault, the run then cannot tell a client that
    does not reconnect from a system that does not serve again."""
    return any(op.type == "ok" and op.f in exception.operations for op in history)


def _violation(exceptions: Sequence[ClientException], asked: Counter[str]) -> Verdict:
    summary = "; ".join(_sentence(exception, asked) for exception in exceptions[:SENTENCES_MAX])
    kinds = tuple(dict.fromkeys(exception.type for exception in exceptions))
    return Verdict("exceptions", Status.INVALID, summary, {}, kinds=kinds)


def _sentence(exception: ClientException, asked: Counter[str]) -> str:
    place = f" ({exception.file}, line {exception.line})" if exception.file else ""
    message = f": {exception.message}" if exception.message else ""
    return f"{_shares(exception.operations, asked)} ended in {exception.type}{message}{place}"


def _shares(counts: Mapping[str, int], asked: Counter[str]) -> str:
    return " and ".join(f"{count:,} of {asked[f]:,} {f}" for f, count in counts.items())


def _without_recoveries(history: Sequence[Op], entries: Sequence[FaultEntry]) -> list[Op]:
    """The history without the failures between a fault and the next success of that operation at that node.

    The success shows that the client works. How long it took is for the recovery checker to judge."""
    waiting = defaultdict[tuple[str | None, str], list[int]](list)
    served = set[tuple[str | None, str]]()
    recovering = set[int]()
    for position, (op, has_begun, healed_ns) in enumerate(_with_faults(history, entries)):
        if has_begun:
            served.clear()
        if op.type == "invoke" or op.process == NEMESIS or healed_ns == -inf:
            continue
        kind = (op.node, op.f)
        if op.type != "ok":
            if kind not in served:
                waiting[kind].append(position)
        elif op.time > healed_ns:
            served.add(kind)
            recovering.update(waiting.pop(kind, ()))
    return [op for position, op in enumerate(history) if position not in recovering]


def _mostly_raised(history: Sequence[Op], entries: Sequence[FaultEntry]) -> set[str]:
    """The kinds of operation of which more than half ended in a bug, either while no fault was active, or in
    the whole run with some of them (`SOME`) while no fault was active.

    A cluster serves nothing until it has elected its first leader, which may take most of the calm time of a
    short run. So if operations of a kind succeed later, those that were sent before the run's first success
    and failed do not count as calm."""
    successes = [op for op in history if op.type == "ok" and op.process != NEMESIS]
    serving_ns, working = min([op.time for op in successes], default=0), {op.f for op in successes}
    ended, broken, ended_in_calm, broken_in_calm = (Counter[str]() for _ in range(4))
    for op, sent_ns, is_calm in _completions(history, entries):
        is_bug = kind_of(op.error) is ErrorKind.EXCEPTION and not TIMED_OUT.search(str(op.error))
        ended[op.f] += 1
        broken[op.f] += is_bug
        is_starting = op.type != "ok" and sent_ns < serving_ns and op.f in working
        if is_calm and not is_starting:
            ended_in_calm[op.f] += 1
            broken_in_calm[op.f] += is_bug
    return {
        f
        for f in ended
        if 2 * broken_in_calm[f] > ended_in_calm[f]
        or (2 * broken[f] > ended[f] and SOME * broken_in_calm[f] > ended_in_calm[f])
    }


def _timeouts(history: Sequence[Op], entries: Sequence[FaultEntry]) -> list[str]:
    """Notes for timeouts of the client or the harness that are unsuitable: without any fault, the connection
    takes too long for one in a hundred operations, or late calls had to be limited."""
    errors = [(str(op.error), is_calm) for op, _, is_calm in _completions(history, entries)]
    in_calm = [error for error, is_calm in errors if is_calm]
    slow = [error for error in in_calm if is_op_timeout(error)]
    late = [error for error, _ in errors if is_held_back(error)]
    groups = [slow] if 100 * len(slow) > len(in_calm) else []
    return [f"{len(group):,} of {len(errors):,} operations: {group[0]}" for group in (*groups, late) if group]


def hidden_errors(history: Sequence[Op], entries: Sequence[FaultEntry]) -> list[str]:
    """Notes for operations that began and succeeded at a node while it was not running. They matter to
    violations only: many correct clients go to the primary. A node that its own manager restarts may be back
    at any time."""
    observed = [entry for entry in entries if entry.f in ENDS_NODES and entry.observed]
    ended = {entry.applied_s: entry.value.get("nodes", ()) for entry in observed}
    down: Collection[str] = ()
    begun = set[int | str]()
    found = Counter[str]()
    for op in history if ended else ():
        if op.process == NEMESIS:
            down = set(ended.get(op.time / 1e9, ())) - restarting(op.value)
            begun.clear()
        elif op.type == "invoke":
            begun.add(op.process)
        elif op.type == "ok" and op.process in begun and (node := op.via or op.node) in down:
            found[str(node)] += 1
    return [
        f"operations that succeeded at {node} while it was not running: {count:,}; {NAME_SERVER}"
        for node, count in found.items()
    ]


def _completions(history: Sequence[Op], entries: Sequence[FaultEntry]) -> Iterator[tuple[Op, int, bool]]:
    """The completions of the clients, each with the time at which its operation was sent, and with whether no
    fault has been active since then."""
    invoked_ns: dict[int | str, int] = {}
    for op, _, healed_ns in _with_faults(history, entries):
        if op.type == "invoke":
            invoked_ns[op.process] = op.time
        elif op.process != NEMESIS:
            sent_ns = invoked_ns.get(op.process, op.time)
            yield op, sent_ns, sent_ns >= healed_ns + SETTLING_NS


def _with_faults(history: Sequence[Op], entries: Sequence[FaultEntry]) -> Iterator[tuple[Op, bool, float]]:
    """Each event with whether a fault has begun since the last one, and when all faults until then end."""
    faults = sorted((entry.intended_s * 1e9, (entry.healed_s or inf) * 1e9) for entry in entries)
    healed_ns = -inf
    for op in history:
        has_begun = bool(faults) and faults[0][0] <= op.time
        while faults and faults[0][0] <= op.time:
            healed_ns = max(healed_ns, faults.pop(0)[1])
        yield op, has_begun, healed_ns


def _found_no_key(op: Op) -> bool:
    return kind_of(op.error) is ErrorKind.NO_VALUE


def _returned_none(op: Op) -> bool:
    return op.f in READS and op.value is None and not _found_no_key(op)


def _never_found(
    history: Sequence[Op], entries: Sequence[FaultEntry], is_missed: Callable[[Op], bool]
) -> set[str]:
    """The kinds of operation that never found a value, although one had been acknowledged for the same key,
    and no fault could have lost it."""
    missed, found = set[str](), set[str]()
    written = set[str | None]()
    """The keys with a value since the last fault."""
    expects: dict[int | str, bool] = {}
    for op, has_begun, healed_ns in _with_faults(history, entries):
        if has_begun:
            written.clear()
            expects.clear()
        if op.type == "invoke":
            expects[op.process] = op.key in written
        elif op.type == "ok" and is_missed(op):
            missed.update([op.f] * expects.get(op.process, False))
        elif op.type == "ok":
            found.add(op.f)
            deletes = op.f == "delete" or (op.f == "write" and op.value is None)
            if deletes or op.time <= healed_ns:
                written.discard(op.key)
            else:
                written.add(op.key)
    return missed - found
