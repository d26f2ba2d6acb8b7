"""The checker of commands and dumps."""

from __future__ import annotations

from collections import ChainMap, Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

from stormcellar.checkers.accounting import Scope
from stormcellar.checkers.dumps.comparison import Comparison
from stormcellar.checkers.dumps.namespaces import NO_RESULT, Anomaly, NamespaceHistory, namespaces_of
from stormcellar.checkers.dumps.options import OptionCoverage, option_coverage
from stormcellar.checkers.dumps.records import OPERATIONS, Script, verb_of
from stormcellar.checkers.history import Op
from stormcellar.checkers.kinds import listing
from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import CLAIM, Status, Verdict

NAME: Final = "dumps"
COPIES: Final = "copies"
"""In the details of a shrunk violation: the number of namespaces that have shown it, and of all."""
SYMPTOM: Final = "symptom"
"""In the details of a violation: its kind without the name of a command."""
LIKENESS: Final = "likeness"
"""In the details of a difference: the reason why its two values may mean the same."""
ALL_EMPTY: Final = "all dumps were empty; check that the commands create data, and that `dump` returns it"


class CommandCoverage(msgspec.Struct, frozen=True):
    """The numbers of namespaces: all, those with any data, those compared between nodes and across a fault,
    and those in which a command had an unknown outcome. `accepted` has the kinds of command that the server
    has accepted, and `refused` an error for each of the others. `unsupported` has the reason for each part of
    the dumps that the server lacks, and `exempted` for each pattern that has allowed a difference. `options`
    is about the keywords that the server documents."""

    namespaces: int = 0
    with_data: int = 0
    across_nodes: int = 0
    across_fault: int = 0
    in_doubt: int = 0
    accepted: tuple[str, ...] = ()
    refused: dict[str, str] = {}
    unsupported: dict[str, str] = {}
    exempted: dict[str, str] = {}
    options: OptionCoverage = msgspec.field(default_factory=OptionCoverage)

    def __add__(self, other: CommandCoverage) -> CommandCoverage:
        accepted = {*self.accepted, *other.accepted}
        return CommandCoverage(
            self.namespaces + other.namespaces,
            self.with_data + other.with_data,
            self.across_nodes + other.across_nodes,
            self.across_fault + other.across_fault,
            self.in_doubt + other.in_doubt,
            tuple(sorted(accepted)),
            {kind: error for kind, error in (other.refused | self.refused).items() if kind not in accepted},
            other.unsupported | self.unsupported,
            other.exempted | self.exempted,
            self.options + other.options,
        )


@dataclass
class Dumps:
    """A `Checker` of the operations in `records.py`.

    Invalid: replicas differ after they have caught up, resting data has changed, a namespace no longer
    responds, a response had an internal error, or the same script has repeatedly left a command without a
    result or a dump unreadable. Each symptom is a kind. Unknown: some namespace could not be compared.
    Vacuous: all dumps were empty.

    `details`: the `coverage`, and for a violation its `namespace`, its `script`, its `severity` and the time
    `at_s`. Differing dumps have their `sides` and their whole `values`."""

    name = NAME
    scope = Scope(OPERATIONS)

    comparison: Comparison = field(default_factory=Comparison)

    def check(self, history: list[Op]) -> Verdict:
        spaces = namespaces_of(history, self.comparison).values()
        coverage = coverage_of(spaces)
        details = {"coverage": msgspec.to_builtins(coverage)}
        if violations := _violations(spaces):
            worst = violations[0]
            return msgspec.structs.replace(worst, details=worst.details | details | listing(violations))
        if undecided := [space for space in spaces if space.undecided]:
            summary = (
                f"{counted(len(undecided), 'namespace')} could not be compared, such as "
                f"{undecided[0].space}, because {undecided[0].undecided}"
            )
            return Verdict(NAME, Status.UNKNOWN, summary, details)
        if not (coverage.with_data or any(space.wanted_symptom for space in spaces)):
            return Verdict(NAME, Status.VACUOUS, ALL_EMPTY, details)
        summary = in_words(coverage)
        if suspicions := [each for space in spaces for each in space.suspicions]:
            summary += f"; in {suspicions[0].space}, {suspicions[0].sentence}"
        return Verdict(NAME, Status.VALID, summary, details)


def coverage_of(spaces: Collection[NamespaceHistory]) -> CommandCoverage:
    executed = [each for space in spaces for each in space.executed]
    accepted = {each.kind for each in executed if each.outcome == "ok"}
    return CommandCoverage(
        len(spaces),
        sum(space.has_data for space in spaces),
        sum(space.is_across_nodes for space in spaces),
        sum(space.is_across_fault for space in spaces),
        sum(space.in_doubt for space in spaces),
        tuple(sorted(accepted)),
        {each.kind: each.error for each in executed if each.kind not in accepted},
        dict(ChainMap(*[space.unsupported for space in spaces])),
        dict(ChainMap(*[space.exempted for space in spaces])),
        option_coverage([snapshot for space in spaces for _, snapshot in space.looks], executed),
    )


def in_words(coverage: CommandCoverage) -> str:
    text = (
        f"of {counted(coverage.namespaces, 'namespace')}, {coverage.with_data:,} had data, "
        f"{coverage.across_nodes:,} were compared between replicas, "
        f"and {coverage.across_fault:,} across a fault"
    )
    if coverage.in_doubt:
        text += (
            f"; in {coverage.in_doubt:,}, a command had an unknown outcome, so they never counted as resting"
        )
    if coverage.unsupported:
        parts = _with_reasons(coverage.unsupported)
        text += f"; these parts of a dump are not supported, so they were not compared: {parts}"
    if coverage.exempted:
        text += f"; may_differ has allowed differences at {_with_reasons(coverage.exempted)}"
    return text


def _with_reasons(reasons: dict[str, str]) -> str:
    paths: dict[str, list[str]] = {}
    for path, reason in sorted(reasons.items()):
        paths.setdefault(reason, []).append(path)
    return ", ".join(f"{', '.join(alike)} ({reason})" for reason, alike in paths.items())


def name_of(symptom: str, script: Script) -> str:
    """The kind of a violation whose commands have been shrunk."""
    if symptom.startswith(NO_RESULT):
        return symptom
    return f"{symptom} after {verb_of(script.commands[-1])}"


def steps_of(script: Script) -> list[str]:
    """Its commands for a reader, with headings if they were not all sent before the faults."""
    lines = list(script.before)
    if script.during:
        lines += ["(during the faults)", *script.during]
    if script.after:
        lines += ["(after the faults)", *script.after]
    return lines


def _violations(spaces: Collection[NamespaceHistory]) -> list[Verdict]:
    """The example with the fewest commands for each symptom, the worst first. Commands that were shrunk
    towards one symptom are one violation, which only names their other symptoms."""
    anomalies = [each for space in spaces for each in space.anomalies]
    counts = Counter(each.symptom for each in anomalies)
    examples: dict[str, Anomaly] = {}
    for each in sorted(anomalies, key=lambda each: (each.severity, len(each.script.commands))):
        examples.setdefault(each.symptom, each)
    wanted = next((space.wanted_symptom for space in spaces if space.wanted_symptom in examples), None)
    if wanted is not None:
        example = examples.pop(wanted)
        share = f"{counts[wanted]:,} of {len(spaces):,} namespaces with these commands"
        violation = violation_of(example, name_of(wanted, example.script), share, list(examples))
        violation.details[COPIES] = [counts[wanted], len(spaces)]
        return [violation]
    return [
        violation_of(example, symptom, f"{counts[symptom]:,} of {len(spaces):,} namespaces have this symptom")
        for symptom, example in examples.items()
    ]


def violation_of(anomaly: Anomaly, kind: str, share: str = "", beside: Sequence[str] = ()) -> Verdict:
    ending = f" ({share})" if share else ""
    summary = f"in {anomaly.space}, {anomaly.sentence}{ending}"
    done = anomaly.operation.completion
    details: dict[str, Any] = {
        "namespace": anomaly.space,
        SYMPTOM: anomaly.symptom,
        "script": msgspec.to_builtins(anomaly.script),
        "severity": int(anomaly.severity),
        "at_s": done.time / 1e9 if done else 0.0,
        "other_symptoms": list(beside),
        "explanation": steps_of(anomaly.script),
    }
    if anomaly.dumps is not None:
        details |= anomaly.dumps.details()
        details |= {LIKENESS: anomaly.likeness} if anomaly.likeness else {}
        details[CLAIM] = f"in {anomaly.space}, {anomaly.outline}{ending}"
    return Verdict(NAME, Status.INVALID, summary, details, kinds=(kind,))
