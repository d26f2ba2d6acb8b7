"""The results of a search of real servers in words, which the terminal and the page share."""

from __future__ import annotations

import shlex
import shutil
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from stormcellar.checkers.dumps.check import steps_of
from stormcellar.checkers.operations import counted
from stormcellar.errors import Failed, InvalidInput
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.analysis.reach import in_production
from stormcellar.harness.one_run.report.holds import holds_in_words
from stormcellar.harness.search.examination import FOLLOWED_MAX, Purpose, next_purpose
from stormcellar.harness.servers.executors.fleet import Fleet
from stormcellar.harness.servers.executors.single_node.files import HOME
from stormcellar.harness.servers.findings.earlier import EarlierFindings
from stormcellar.harness.servers.findings.finding import ServerFinding
from stormcellar.harness.servers.findings.journal import CAUSES_MAX, Journal, rounds_of
from stormcellar.harness.servers.model.purpose import Deletion, Proof, Retry, finding_of
from stormcellar.harness.servers.model.result import CaseResult
from stormcellar.harness.servers.reproducer.location import folder_of
from stormcellar.harness.servers.strategies.commands.report import command_coverage
from stormcellar.harness.servers.strategies.rounds.report import situations_reached
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

SHOWN_MAX: Final = 6
NEED_ROOT: Final = ("netns", "vagrant")
SUDO_PATH: Final = "/usr/sbin:/usr/bin:/sbin:/bin"
"""Where sudo looks for programs on every distribution."""


class FaultCoverage(NamedTuple):
    """The number of rounds that had a fault, and of those in which it took effect."""

    fault: str
    runs: int
    effective: int


def random_runs(journal: Journal) -> list[CaseResult]:
    return [run for run in journal.runs if run.is_new]


def ranked(journal: Journal) -> list[ServerFinding]:
    """Violations come first, and the worst and most frequent of them at the top."""
    findings = journal.findings.values()
    return sorted(findings, key=lambda each: (not each.is_violation, each.failure.severity, -len(each.alike)))


def state(finding: ServerFinding, journal: Journal) -> str:
    """What has become of a finding's repetitions and its shrinking."""
    if finding.script is not None:
        shrunk = (
            "its commands are shrunk" if finding.record.evidence.is_shrunk else "its commands are not shrunk"
        )
        return f"{shrunk}; {repetition(finding)}" if finding.repetitions else shrunk
    if finding.name in journal.followed:
        return "; ".join(filter(None, [repetition(finding), shrinking(finding, journal)]))
    if not finding.is_main:
        main = finding.record.main_cause
        return f"it only showed beside {main!r}; pass that to --accept to have this one repeated and shrunk"
    if finding.is_by_product and not finding.alike:
        return "it only showed in a repetition of another cause, so it was neither repeated nor shrunk"
    if not finding.can_repeat:
        return "it was neither repeated nor shrunk, because its run has left no files"
    return f"it was neither repeated nor shrunk, because a search only does that for {FOLLOWED_MAX} causes"


def at_steps(finding: ServerFinding) -> list[str]:
    """Says how production could bring about the finding's step. If only a later run with its cause has struck
    one, that run is named first. The holds of the fault `delay` come before that."""
    lines = holds_in_words(finding.failure.place.holds)
    if result := next(
        (each for each in finding.results if each.failure(finding.cause_name).place.failpoints), None
    ):
        if result is not finding.record:
            lines += [f"it also showed {result.outcome.trigger}:", result.trial.replay]
        lines += dict.fromkeys(map(in_production, result.failure(finding.cause_name).place.failpoints))
    if finding.record.evidence.failpoints:
        lines.append(f"{HOME}/ in the run's directory has the node's files from before its recovery")
    return lines


def repetition(finding: ServerFinding) -> str:
    if not finding.repetitions:
        return "it has not been repeated yet"
    alone, with_past = finding.tries(with_past=False), finding.tries(with_past=True)
    text = f"reproduced in {finding.repeated(False)} of {counted(len(alone), 'attempt')}"
    if finding.past_s:
        text += " without the earlier rounds"
    if with_past:
        text += f", and in {finding.repeated(True)} of {len(with_past)} with them"
    others = sum(each.has_other_cause for each in finding.repetitions)
    return f"{text}, and {others} failed with another cause" if others else text


def shrinking(finding: ServerFinding, journal: Journal | None = None) -> str:
    """Empty for a run that was not completed, because only violations are shrunk, and for one that has not
    come back yet."""
    shrunk = journal.shrunk.get(finding.name) if journal is not None else None
    if shrunk is not None and shrunk.folder:
        return f"the smallest run has {shrunk.size}"
    if isinstance(finding.record.purpose, Deletion) and not finding.is_by_product:
        return (
            "some needless faults or behaviours are deleted"
            if finding.deletable
            else "some faults or behaviours are deleted, and a try without each of the others did not show it"
        )
    if finding.was_shrunk:
        return "no smaller run failed in the time for shrinking, so only the original is kept"
    if (purpose := next_purpose(finding)) is None and finding.can_shrink:
        return "it was not shrunk, because it never came back"
    return (
        "it has not been shrunk yet"
        if finding.repetitions and purpose in (Purpose.SHRINK, Purpose.DELETE)
        else ""
    )


def command(finding: ServerFinding, journal: Journal) -> str:
    """The command that repeats a finding, with the earlier rounds unless they are known to be needless."""
    if not finding.record.evidence.folder:
        return finding.record.trial.replay
    return replay_of(folder_of(finding, journal) or journal.folder / finding.record.evidence.folder)


def replay_of(folder: Path) -> str:
    """The command that repeats a run, with `sudo` if its cluster needs root and this machine has that."""
    replay = shlex.join(["harness", "replay", str(folder)])
    with suppress(InvalidInput, Failed, OSError):  # the replay will say what is wrong with its files
        if RunDir(folder).read_plan().cluster in NEED_ROOT and shutil.which("sudo"):
            is_found = shutil.which("harness", path=SUDO_PATH)
            return f"sudo {replay}" if is_found else f'sudo env "PATH=$PATH" {replay}'
    return replay


def commands_of(finding: ServerFinding) -> list[str]:
    """Those of its failed namespace, if it has one."""
    return [] if finding.script is None else steps_of(finding.script)


def fault_coverage(journal: Journal) -> list[FaultCoverage]:
    runs, effective = Counter[str](), Counter[str]()
    for each in rounds_of(journal.runs):
        runs.update(each.evidence.faults.keys())
        effective.update(name for name, has_effect in each.evidence.faults.items() if has_effect)
    return [FaultCoverage(name, number, effective[name]) for name, number in runs.most_common()]


def variety(journal: Journal) -> dict[str, str]:
    """For each thing that varies, how many rounds had each of its values."""
    rounds = [(run, each) for run in journal.runs for each in rounds_of([run])]
    values = {
        "workloads": Counter(each.workload for _, each in rounds),
        "levels": Counter(each.level for _, each in rounds),
        "behaviours": Counter(name for _, each in rounds for name in each.behaviours),
        "nodes": Counter(str(run.outline.nodes) for run, _ in rounds),
        "settings": Counter(setting for run, _ in rounds for setting in run.outline.settings),
    }
    return {
        name: ", ".join(f"{value} ({counted(number, 'round')})" for value, number in counts.most_common())
        for name, counts in values.items()
        if counts
    }


def versions(journal: Journal) -> str:
    return "; ".join(dict.fromkeys(run.outline.version for run in journal.runs if run.outline.version))


def covered(journal: Journal, with_rounds: bool = True) -> str:
    """What the finished jobs have covered, in a few words."""
    parts = []
    if with_rounds and (rounds := rounds_of(journal.runs)):
        parts.append(counted(len(rounds), "round"))
    if any(journal.coverage.by_situation):
        parts.append(situations_reached(journal.coverage))
    if struck := sum(step.struck.total() > 0 for step in journal.steps.by_name.values()):
        parts.append(f"failpoints at {counted(struck, 'step')}")
    if tries := journal.crash_points.tries:
        parts.append(f"{sum(map(bool, tries.values())):,} of {counted(len(tries), 'crash point')}")
    if accepted := command_coverage(journal).accepted:
        parts.append(f"{counted(len(accepted), 'kind')} of command")
    return ", ".join(parts)


def speed(runs: Sequence[CaseResult], seconds: float) -> str:
    """Describes the `runs` that have taken this long together, or is empty if there are none."""
    timings = [run.timing for run in runs if run.purpose != Proof()]  # it may repeat the time of its run
    total_s = sum(each.total_s for each in timings)
    if not (total_s and rounds_of(runs)):
        return ""
    starts, finals = sum(each.start_s for each in timings), sum(each.final_s for each in timings)
    return (
        f"{len(rounds_of(runs)) * 60 / seconds:,.1f} rounds a minute, "
        f"on {total_s / seconds:.1f} clusters at a time; "
        f"{starts / total_s:.0%} of their time went into starts, and {finals / total_s:.0%} into final reads"
    )


def shares(spent_s: Mapping[str, float], of_strategies: Collection[str]) -> str:
    """How the time of all jobs was divided."""
    times = {share: spent_s.get(share, 0.0) for share in of_strategies}
    times["repeating and shrinking"] = sum(spent_s[kind] for kind in spent_s if kind not in of_strategies)
    total_s = sum(times.values())
    return ", ".join(f"{share} {seconds / total_s:.0%}" for share, seconds in times.items() if seconds)


def workers(fleet: Fleet) -> list[str]:
    finished, lost = fleet.finished.copy(), fleet.lost.copy()  # other threads change them
    lines = [f"{counted(len(finished), 'worker')} finished {counted(finished.total(), 'job')}"]
    for worker, jobs in lost.items():
        lines.append(f"{counted(jobs, 'job was', 'jobs were')} lost at the worker {worker}, and queued again")
    return lines + [
        f"the worker {each} was refused, because {why}" for each, why in fleet.refused.copy().items()
    ]


def earlier_findings(earlier: EarlierFindings) -> list[str]:
    lines = [f"the earlier finding {cause!r} was not tried: {why}" for cause, why in earlier.obsolete.items()]
    for cause, folder in earlier.still_kept().items():
        lines.append(
            f"the next search tries {cause!r} again, because it may have passed by luck; "
            f"delete {folder} if you have fixed it"
        )
    return lines


def inconclusive_rounds(journal: Journal) -> list[str]:
    """Says what has become of the rounds in which the server may have stopped working."""
    lines, unsettled = [], journal.inconclusive.unsettled()
    if cleared := [folder for folder, each in journal.inconclusive.by_folder.items() if each.is_cleared]:
        lines.append(
            f"the recovery or the final reads failed in {counted(len(cleared), 'round')}, but worked in a "
            f"repetition with no other run beside it; see {journal.folder / cleared[0]}"
        )
    for folder, each in list(unsettled.items())[:SHOWN_MAX]:
        if each.repetition is None:
            outcome = "that round has not been repeated"
        elif each.again is None:
            outcome = "a repetition went well, but nothing explains the first failure"
        else:
            outcome = "a repetition with no other run beside it did not work either"
        replay = replay_of(journal.folder / folder)
        lines += [each.doubt.summary, f"{outcome}; its files are kept: {replay}"]
    return lines


def accepted_bugs(texts: Sequence[str], journal: Journal) -> list[str]:
    """Says for each text of `--accept` whether its bug has come back, and under which other names."""
    counts, absorbed, lines = journal.accepted, sorted(journal.absorbed), []
    for text in texts:
        if counts[text]:
            lines.append(f"the accepted {text!r} came back {counted(counts[text], 'time')}")
        else:
            lines.append(f"the accepted {text!r} did not come back; remove it if the bug is fixed")
        lines += [
            f"  it has absorbed {name!r}"
            for own, name in absorbed
            if own == text and name.casefold() != text.casefold()
        ]
    return lines


def notes(journal: Journal) -> list[str]:
    """What a reader should know besides the findings."""
    found = []
    if journal.is_full:
        found.append(
            f"the search stops at {CAUSES_MAX} causes; fix some, or pass what they share to --accept"
        )
    earlier = Counter(run.purpose.finding for run in journal.recent if isinstance(run.purpose, Retry))
    for cause, tries in earlier.items():
        is_back = any(
            run.trial.cause == cause or (finding_of(run.purpose) == cause and run.trial.is_failure)
            for run in journal.recent
        )
        if cause not in journal.findings and not is_back:
            found.append(
                f"an earlier search found {cause!r}, which did not fail again in {counted(tries, 'run')}; "
                "it may be fixed, or only rare"
            )
    present = {
        *journal.findings,
        *[
            f"{DUMPS}: {defect.symptom}"
            for defect in journal.defects
            if defect.finding in journal.findings and not defect.form_of
        ],
    }
    if merged := [cause for cause in journal.merged if cause not in present]:
        found.append(f"these turned out to be forms of other bugs: {'; '.join(merged)}")
    for name in [each for each in journal.varying.patterns if each in journal.findings]:
        part = journal.varying.constant_part(name)
        found.append(f"{name!r} has another id each time; to accept it, pass {part!r} to --accept")
    for finding in journal.inherited.values():
        files = (
            f"; see {journal.folder / finding.record.evidence.folder}"
            if finding.record.evidence.folder
            else ""
        )
        found.append(
            f"this search found {finding.signature.name!r} before it was resumed, but not since{files}"
        )
    if errors := [error for run in journal.runs for error in run.outcome.failed_starts]:
        found.append(f"{counted(len(errors), 'start')} failed and had to be repeated; the first: {errors[0]}")
    rounds = [each for run in journal.runs for each in run.coverage.rounds if each.is_reread]
    if rounds:
        found.append(
            f"the second reading of {counted(len(rounds), 'round')} proved nothing: {rounds[0].evidence.gap}"
        )
    for status in ("unknown", "vacuous"):
        rounds = [each for each in rounds_of(journal.runs) if each.has_struck or not each.is_aimed]
        if rounds := [each for each in rounds if each.status == status and not each.is_reached]:
            number, first = counted(len(rounds), "round was", "rounds were"), rounds[0]
            example = f"one with {first.situation!r}" if first.situation else f"seed {first.seed}"
            found.append(f"{number} {status}, such as {example}: {first.summary}")
    return found
