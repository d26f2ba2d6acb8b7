"""What a finding has violated: in words for its report, and as checks for its script.

A script has no checker. It only looks for the one harm that the finding has shown, so other bugs of the
server do not lead a bisection astray."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from shlex import join
from signal import SIGKILL, SIGTERM
from typing import Any, Final

import msgspec

from stormcellar.checkers.dumps.comparison import Comparison, Mismatch
from stormcellar.checkers.dumps.records import DUMP, EXECUTE, WHOLE_CLUSTER, Executed, Snapshot
from stormcellar.checkers.dumps.sides import SIDES, VALUES, Sides, Values
from stormcellar.checkers.dumps.trees import ABSENT, is_below
from stormcellar.checkers.history import OpPair
from stormcellar.checkers.verdict import Verdict
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis import node_crashes, node_errors
from stormcellar.harness.one_run.analysis.signature import FailedCheck, Signature
from stormcellar.harness.one_run.assembly.catalog import comparison_of
from stormcellar.harness.one_run.report.counterexample import counterexamples
from stormcellar.harness.servers.reproducer.markdown import ReportStep
from stormcellar.harness.servers.reproducer.requests import Requests, no_command

_KEPT: Final = "Each acknowledged element stays in its set, and no other element appears."
EXPECTED: Final = {
    DUMPS: "Data stay the same while no request changes them, all replicas agree once they have caught up, "
    "and no request gets an internal error.",
    "set": _KEPT,
    "set-full": _KEPT,
    "copies": "All replicas have the same contents some time after the last fault.",
    "crashes": "The server does not crash, and starts again after each fault.",
    "recovery": "The server serves requests again once the faults are over.",
    "linearizable": "Each request takes effect at one moment between its start and its response, so a read "
    "sees each write that was acknowledged before it began.",
    "streams": "Each acknowledged message stays at its offset, and all readers see it there exactly once.",
    "watches": "A watch delivers each change after its revision exactly once, and in order.",
}
HARMS: Final = {
    "copies": "replicas stay different",
    "durability": "an acknowledged change is lost",
    "linearizable": "responses fit no order of the requests",
    "streams": "readers of a stream get wrong messages",
    "watches": "a watch delivers wrong events",
}
"""The titles for the checkers whose harm no script can look for."""
NEEDS_CHECKER: Final = "a plain shell script cannot recognize this kind of violation"
_VARYING: Final = re.compile(r"\S*[\d/*…]\S*|\n")


@dataclass(frozen=True)
class Expectation:
    """The `harm` is for the title, and the `sentence` says what should have happened instead."""

    harm: str
    sentence: str
    checks: Sequence[tuple[float, ReportStep]] = ()
    """The steps that look for the harm, each with its time in the history."""
    key: str | None = None
    """The key or the namespace that they look at."""
    looks: Mapping[str, str] = field(default_factory=dict)
    """The command that prints it, by node."""
    values: Mapping[str, Any] = field(default_factory=dict)
    """The two values that should have been the same, by their headings."""
    counts_elements: bool = False
    precondition: Sequence[str] = ()
    """A command that succeeds as long as the harm has not been done."""
    obstacle: str = ""
    """The reason if a script cannot look for the harm."""

    @property
    def is_watching(self) -> bool:
        """Whether the harm is an event, such as a crash, and not wrong data."""
        return bool(self.checks) and not self.looks

    @property
    def end_s(self) -> float:
        return self.checks[-1][0] if self.checks else math.inf


def expectation_of(
    violation: Verdict | None,
    signature: Signature,
    operations: Sequence[OpPair],
    plan: Plan,
    requests: Requests,
) -> Expectation:
    if violation is None:
        return Expectation("the test fails", "The test runs to its end, and passes.", obstacle=NEEDS_CHECKER)
    if violation.checker == DUMPS:
        found = _of_namespace(violation, operations, plan, requests) or _only_in_words(violation)
    else:
        found = _of_process(violation, signature) or _of_lost_elements(violation, operations, plan, requests)
    return found or _of_checker(violation, operations, plan)


def _of_checker(violation: Verdict, operations: Sequence[OpPair], plan: Plan) -> Expectation:
    promise = plan.expect or plan.promises.get(plan.levels[0], plan.level)
    if any(each.f == "txn" for each in operations):
        promise = plan.expect or plan.transactions or promise
    sentence = EXPECTED.get(violation.checker, f"The responses fit the model {promise}.")
    example = next(counterexamples(violation), None)
    if example and (keys := sorted({step.key for step in example.steps if step.key})):
        sentence = f"For {', '.join(keys[:3])}, {sentence[0].lower()}{sentence[1:]}"
    harm = HARMS.get(violation.checker, f"the check of {violation.checker} fails")
    return Expectation(harm, sentence, obstacle=NEEDS_CHECKER)


def _of_process(violation: Verdict, signature: Signature) -> Expectation | None:
    if violation.checker == "recovery" and signature.exit_status is None:
        return Expectation("the server stops serving", EXPECTED["recovery"], _watching("outage"))
    place, details = signature.place, violation.details
    texts = [text] if place and (text := _constant_part(place.message)) else []
    words = f' "{texts[0]}"' if texts else ""
    if isinstance(place, FailedCheck) and place.file:
        texts, words = [*texts, place.file], f"{words} in {place.file}"
    if violation.checker == node_errors.NAME and texts:
        sentence = f"No node logs{words}."
        return Expectation("the server reports a bug of its own", sentence, _watching("log", *texts))
    if violation.checker not in (node_crashes.NAME, "recovery"):
        return None
    node, status = details.get("node", "The server"), signature.exit_status
    words = f" after logging{words}" if texts else ""
    is_crash = isinstance(place, FailedCheck) or bool(details.get("is_defect"))
    harm = "the server crashes" if is_crash else "the server exits"
    if status is None or details.get("is_child") or -status in (SIGKILL, SIGTERM):  # we send these two
        sentence, obstacle = f"No process of {node} ends{words}.", "" if texts else NEEDS_CHECKER
        return Expectation(harm, sentence, _watching("log", *texts), obstacle=obstacle)
    ending = f"crash with signal {-status}" if status < 0 else f"exit with status {status}"
    checks = _watching("crash" if is_crash else "exit", str(status if status >= 0 else 128 - status), *texts)
    return Expectation(harm, f"{node} does not {ending}{words}.", checks)


def _watching(*symptom: str, end_s: float = math.inf) -> list[tuple[float, ReportStep]]:
    first = ReportStep("", [join(["watch_for", *symptom])])
    return [(-math.inf, first), (end_s, ReportStep("", ["expect_no_symptom"]))]


def _constant_part(message: str) -> str:
    """Its longest part without numbers and paths, which differ between runs and releases."""
    return max(_VARYING.split(message), key=len).strip()


def _of_lost_elements(
    violation: Verdict, operations: Sequence[OpPair], plan: Plan, requests: Requests
) -> Expectation | None:
    """For a counterexample in which a read lacks an element whose add had been acknowledged."""
    example = next(counterexamples(violation), None)
    starts = {step.start for step in example.steps} if example else set()
    shown = [each for each in operations if each.start in starts and each.outcome == "ok"]
    for read in reversed([each for each in shown if each.f == "read"]):
        adds = [
            each for each in shown if (each.f, each.key) == ("add", read.key) and (each.end or 0) < read.start
        ]
        if not isinstance(elements := read.answer or [], list):
            continue
        if lost := [each.invoke.value for each in adds if each.invoke.value not in elements]:
            node = read.invoke.node or plan.nodes[0]
            look = requests.reading(read.invoke, node)
            return Expectation(
                "acknowledged writes are lost",
                f"{read.key} has each element that the server has acknowledged, such as {lost[0]}.",
                [_check(read, f"Read {read.key}.", ["expect_acknowledged", node])],
                read.key,
                {node: look},
                counts_elements=True,
                precondition=("has_acknowledged", node),
                obstacle="" if look else no_command("read"),
            )
    return None


def _of_namespace(
    violation: Verdict, operations: Sequence[OpPair], plan: Plan, requests: Requests
) -> Expectation | None:
    details = violation.details
    space, at_s = details.get("namespace"), details.get("at_s", math.inf)
    own = [each for each in operations if each.key == space and each.invoke.time / 1e9 <= at_s]
    if SIDES not in details:
        return _of_internal_error(own[-1]) if own else None
    wrong = [f"{row.path}/" for row in msgspec.convert(details[SIDES], Sides).rows if row.is_wrong]
    for mismatch, before, after in reversed(list(_mismatches(own))):
        prefix = "".join(f"{key}/" for key in mismatch.difference.path)
        if any(path.startswith(prefix) for path in wrong):
            one_way = [pattern for pattern, rule in comparison_of(plan).may_differ.items() if rule.only]
            return _of_mismatch(mismatch, before, after, requests, one_way)
    return None


def _only_in_words(violation: Verdict) -> Expectation | None:
    """For a namespace whose violation is no difference between two of its own dumps."""
    details = violation.details
    if not (space := details.get("namespace")):
        return None
    if VALUES not in details:
        sentence = f"Each request for {space} gets a proper response, and its data can be read."
        return Expectation("a request gets no proper response", sentence, obstacle=NEEDS_CHECKER)
    both = msgspec.convert(details[VALUES], Values)
    path = "/".join(both.path) or "the content"
    values = [ABSENT if text is None else json.loads(text) for text in (both.expected, both.actual)]
    return Expectation(
        f"{path} is wrong",
        f"In {space}, {path} has what the acknowledged requests have stored.",
        values=dict(zip(both.heads, values, strict=True)),
        obstacle=NEEDS_CHECKER,
    )


def _mismatches(operations: Sequence[OpPair]) -> Iterator[tuple[Mismatch, OpPair, OpPair]]:
    """Each difference of a namespace, with the earlier and the later dump. Only the last dump of each wait
    for the replicas counts."""
    dumps = [each for each in operations if (each.f, each.outcome) == (DUMP, "ok")]
    last_of_look = {str(each.invoke.value): each.start for each in dumps}
    before = None
    for each in operations:
        if each.f == EXECUTE and each.outcome != "fail":
            before = None
        elif each.start in last_of_look.values():
            for mismatch in Comparison().mismatches(_dumps(each), _dumps(before) if before else {}, ()):
                yield mismatch, before or each, each
            before = each


def _dumps(operation: OpPair) -> dict[str, Any]:
    return msgspec.convert(operation.answer, Snapshot).dumps


def _of_mismatch(
    mismatch: Mismatch, before: OpPair, after: OpPair, requests: Requests, one_way: Sequence[str]
) -> Expectation:
    """`one_way` are the patterns of the paths that may only grow or only shrink."""
    difference, node, other = mismatch
    space, path = after.key or "", "/".join(difference.path) or "the content"
    names, obstacle = list(_dumps(after)), ""
    if node == WHOLE_CLUSTER:
        node = other = names[0] = after.invoke.node or ""
    if any(is_below(difference.path, pattern) for pattern in one_way):
        obstacle = f"{path} may rightly differ in some ways, which only a checker knows"
    looks = {name: requests.dump(space, difference.path, name) for name in names}
    if node != other:
        harm, heads = f"replicas disagree about {path}", (f"at {node}", f"at {other}")
        sentence = f"In {space}, {path} is the same at {node} and {other}, once they have caught up."
        checks = [_check(after, f"Compare {path} between the replicas.", ["expect_agreement", node, other])]
    else:
        harm, heads = f"{path} changes", ("before", "afterwards")
        if difference.other is ABSENT:
            harm = f"{path} is lost"
        elif difference.one is ABSENT:
            harm = f"{path} appears"
        sentence = f"In {space}, {path} stays as it was at {node}, because no request changes it."
        waits = [["await_replicas", *looks]] if len(looks) > 1 else []
        checks = [
            _check(before, f"Read {path}.", *waits, ["remember", node]),
            _check(after, "Read it again.", ["expect_unchanged", node]),
        ]
    return Expectation(
        harm,
        sentence,
        checks,
        space,
        looks,
        dict(zip(heads, (difference.one, difference.other), strict=True)),
        obstacle=obstacle if all(looks.values()) else no_command("dump"),
    )


def _of_internal_error(operation: OpPair) -> Expectation | None:
    done = operation.completion
    if operation.f != EXECUTE or done is None or not isinstance(done.value, list):
        return None
    for each in msgspec.convert(done.value, list[Executed]):
        if each.outcome == "internal" and (text := _constant_part(each.error)):
            sentence = f'The request "{each.command}" does not get the internal error "{text}".'
            checks = _watching("response", text, end_s=done.time / 1e9)
            return Expectation("a request gets an internal error", sentence, checks, operation.key)
    return None


def _check(operation: OpPair, text: str, *commands: Sequence[str]) -> tuple[float, ReportStep]:
    return operation.invoke.time / 1e9, ReportStep(text, list(map(join, commands)))
