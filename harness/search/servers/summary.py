"""The results of a search of real servers in words, which the terminal and the page share."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from stormcellar.checkers.operations import counted
from stormcellar.harness.one_run.rounds import FILE as ROUNDS_FILE
from stormcellar.harness.search.examination import FOLLOWED_MAX, Purpose, next_purpose
from stormcellar.harness.search.servers.journal import CAUSES_MAX, Journal, RunRecord, ServerFinding


class FaultCoverage(NamedTuple):
    """The number of random runs that had a fault, and of those in which it took effect."""

    fault: str
    runs: int
    effective: int


def random_runs(journal: Journal) -> list[RunRecord]:
    return [run for run in journal.runs if run.purpose == "random"]


def ranked(journal: Journal) -> list[ServerFinding]:
    """Violations come first, and the most frequent of them at the top."""
    findings = journal.findings.values()
    return sorted(findings, key=lambda each: (not each.suspect.is_violation, -len(each.alike)))


def state(finding: ServerFinding, journal: Journal) -> str:
    """What has become of a finding's repetitions and its shrinking."""
    first = finding.suspect
    if first.name in journal.followed:
        return "; ".join(filter(None, [repetition(finding), shrinking(finding, journal)]))
    if not first.is_main:
        main = next(iter(first.run.trial.causes))
        return f"it only showed beside {main!r}; pass that to --accept to have this one repeated and shrunk"
    if first.run.purpose == "repeat" and not finding.alike:
        return "it only showed in a repetition of another cause, so it was neither repeated nor shrunk"
    if not first.can_repeat:
        return "it was neither repeated nor shrunk, because its run has left no files"
    return f"it was neither repeated nor shrunk, because a search only does that for {FOLLOWED_MAX} causes"


def repetition(finding: ServerFinding) -> str:
    if not finding.repetitions:
        return "it has not been repeated yet"
    alone, with_past = finding.tries(with_past=False), finding.tries(with_past=True)
    text = f"it failed again in {finding.repeated(False)} of {counted(len(alone), 'repetition')}"
    if finding.suspect.past_s:
        text += " without the earlier rounds"
    if with_past:
        text += f", and in {finding.repeated(True)} of {len(with_past)} with them"
    others = sum(each.has_other_cause for each in finding.repetitions)
    return f"{text}, and {others} failed with another cause" if others else text


def shrinking(finding: ServerFinding, journal: Journal | None = None) -> str:
    """Empty for a run that was not completed, because only violations are shrunk, and for one that has not
    come back yet."""
    shrunk = journal.shrunk.get(finding.suspect.name) if journal is not None else None
    if shrunk is not None and shrunk.folder:
        return f"the smallest run has {shrunk.size}"
    if finding.was_shrunk:
        return "no smaller run failed in the time for shrinking, so only the original is kept"
    if (purpose := next_purpose(finding)) is None and finding.suspect.can_shrink:
        return "it was not shrunk, because it never came back"
    return "it has not been shrunk yet" if purpose is Purpose.SHRINK else ""


def command(finding: ServerFinding, journal: Journal) -> str:
    """The command that repeats a finding, with the earlier rounds unless they are known to be needless."""
    folder = journal.folder / finding.record.folder
    if finding.record.folder and (folder / ROUNDS_FILE).is_file():
        return shlex.join(["harness", "replay", str(folder)])
    return finding.record.trial.replay


def fault_coverage(journal: Journal) -> list[FaultCoverage]:
    runs, effective = Counter[str](), Counter[str]()
    for run in random_runs(journal):
        runs.update(run.trial.evidence.faults.keys())
        effective.update(name for name, has_effect in run.trial.evidence.faults.items() if has_effect)
    return [FaultCoverage(name, number, effective[name]) for name, number in runs.most_common()]


def variety(journal: Journal) -> dict[str, str]:
    """For each thing that varies, how many random runs had each of its values."""
    runs = random_runs(journal)
    values = {
        "workloads": Counter(run.workload for run in runs),
        "levels": Counter(run.level for run in runs),
        "nodes": Counter(str(run.nodes) for run in runs),
        "settings": Counter(setting for run in runs for setting in run.settings),
    }
    return {
        name: ", ".join(f"{value} ({counted(number, 'run')})" for value, number in counts.most_common())
        for name, counts in values.items()
        if counts
    }


def lacking_faults(lacking: Mapping[str, str]) -> list[str]:
    """A sentence for each reason."""
    by_reason: dict[str, list[str]] = {}
    for fault, reason in lacking.items():
        by_reason.setdefault(reason, []).append(fault)
    return [f"without {', '.join(faults)}: {reason}" for reason, faults in by_reason.items()]


def speed(runs: Sequence[RunRecord], seconds: float) -> str:
    """Describes the `runs` that have taken this long together, or is empty if there are none."""
    timings = [run.timing for run in runs]
    total_s = sum(each.total_s for each in timings)
    if not total_s:
        return ""
    starts, finals = sum(each.start_s for each in timings), sum(each.final_s for each in timings)
    return (
        f"{len(runs) * 3600 / seconds:,.0f} runs an hour, {total_s / seconds:.1f} at a time; "
        f"{starts / total_s:.0%} of their time went into starts, and {finals / total_s:.0%} into final reads"
    )


def notes(journal: Journal) -> list[str]:
    """What a reader should know besides the findings."""
    found = []
    if journal.is_full:
        found.append(
            f"the search stops at {CAUSES_MAX} causes; fix some, or pass what they share to --accept"
        )
    earlier = Counter(run.of_cause for run in journal.runs if run.purpose == "earlier")
    for cause, tries in earlier.items():
        if cause not in journal.findings and all(run.trial.cause != cause for run in journal.runs):
            found.append(
                f"an earlier search found {cause!r}, which did not fail again in {counted(tries, 'run')}; "
                "it may be fixed, or only rare"
            )
    if errors := [error for run in journal.runs for error in run.failed_starts]:
        found.append(f"{counted(len(errors), 'start')} failed and had to be repeated; the first: {errors[0]}")
    for status in ("unknown", "vacuous"):
        if trials := [run.trial for run in random_runs(journal) if run.trial.status == status]:
            number = counted(len(trials), "run was", "runs were")
            found.append(f"{number} {status}, such as seed {trials[0].seed}: {trials[0].summary}")
    return found
