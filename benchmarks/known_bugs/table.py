"""Searches for each known bug in the release that has it and in the one that fixes it."""

import json
import shutil
from collections import Counter
from dataclasses import asdict, replace

from entries import RELEASES, Bug
from gate import Gate
from releases import RESULTS
from searches import STOPPED, Outcome, search

TARGET_S = 60
"""The processor time within which a bug should be found."""
REPLAYS = 10
"""If a fixed release has another bug, it has to pass the shrunk run of the bad one with this many seeds."""
SAVED = RESULTS / "table.json"
NEW_SEEDS = RESULTS / "new-seeds"
HEADER = (
    "| project | bug | bad | found | runs | CPU s | shrunk to | fixed | its runs |",
    "|---|---|---|---|---:|---:|---|---|---|",
)


def measure(bugs: dict[str, Bug], gate: Gate) -> None:
    """Saves each outcome as soon as it is known, so the table can be made in several sittings."""
    for name, bug in bugs.items():
        for release in gate.settings.releases:
            if release == "bad" and bug.is_missed:
                continue
            _save(f"{name} {release}", gate.search(name, bug, release))
        bad, fixed = _outcome(f"{name} bad"), _outcome(f"{name} fixed")
        if gate.settings.releases and bad and fixed and bad.status == "invalid" and fixed.has_failed:
            limits = replace(gate.settings.limits(bug, "fixed"), runs=REPLAYS, keeps_going=False)
            _save(f"{name} replay", search(bug.requirements("fixed"), bug.test, limits, replay=bad.path))
        shutil.rmtree(NEW_SEEDS / name, ignore_errors=True)
        gate.try_new_seeds(name, bug, NEW_SEEDS / name)


def _save(key, outcome):
    SAVED.write_text(json.dumps(_saved() | {key: asdict(outcome)}, indent=1))


def _outcome(key):
    return Outcome(**fields) if (fields := _saved().get(key)) else None


def _saved():
    return json.loads(SAVED.read_text()) if SAVED.exists() else {}


def report(bugs: dict[str, Bug], searched: tuple[str, ...]) -> None:
    """Prints the table in Markdown. The releases that were not `searched` have their saved results."""
    found = 0
    print(*HEADER, sep="\n")
    for name, bug in bugs.items():
        bad, fixed, replay = (_outcome(f"{name} {kind}") for kind in ("bad", "fixed", "replay"))
        verdict = _verdict(bug, bad, fixed, replay)
        cells = [
            bug.project,
            f"[{bug.summary}]({bug.link})",
            bug.bad,
            verdict,
            *_of_bad(bad),
            bug.fixed,
            _of_fixed(fixed),
        ]
        print(f"| {' | '.join(cells)} |")
        found += verdict == "yes" and bad.cpu_s <= TARGET_S
    print(f"\n{found} of {len(bugs)} bugs were found within {TARGET_S} CPU seconds each.")
    for release in RELEASES:
        if release not in searched:
            print(f"The {release} releases were not searched, so their results are old, and were not judged.")


def _verdict(bug, bad, fixed, replay):
    """If the fixed release fails too, the failure of the bad one may have another cause. It counts only
    if the fixed release passes the shrunk run."""
    if bug.is_missed:
        return "**no**"
    if bad is None:
        return "not run"
    if not bug.is_shown_by(bad):
        return "**no**"
    passes_replay = replay and not replay.has_failed and "valid" in replay.runs
    return "**unclear**" if fixed and fixed.has_failed and not passes_replay else "yes"


def _of_bad(outcome):
    if outcome is None:
        return ["", "", ""]
    cost = [str(outcome.run_count), f"{outcome.cpu_s:.0f}"]
    if outcome.status != "invalid":
        return [*cost, ""]
    faults = [f"{count} {fault}" for fault, count in Counter(outcome.faults).items()] or ["no fault"]
    operations = f"{outcome.operations} operation{'s' * (outcome.operations != 1)}"
    return [*cost, ", ".join([operations, *faults])]


def _of_fixed(outcome):
    if outcome is None:
        return "not run"
    if outcome.status == STOPPED:
        return STOPPED
    counts = sorted(outcome.runs.items(), key=lambda item: item[0] != "valid")
    return ", ".join(f"{count} {status}" for status, count in counts)
