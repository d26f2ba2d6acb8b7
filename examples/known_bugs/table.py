"""Searches for each known bug in the release that has it and in the one that fixes it."""

import json
import sys
from collections import Counter
from dataclasses import asdict, dataclass, field

from releases import RESULTS
from searches import Outcome, search

TARGET_S = 60
"""The processor time within which a bug should be found."""
REPLAYS = 10
"""If a fixed release has another bug, it has to pass the shrunk run of the bad one with this many seeds."""
SAVED = RESULTS / "table.json"
HEADER = (
    "| project | bug | bad | found | runs | CPU s | shrunk to | fixed | its runs |",
    "|---|---|---|---|---:|---:|---|---|---|",
)


@dataclass(frozen=True)
class Bug:
    """An entry of bugs.toml, or of a trial's list."""

    project: str
    summary: str
    link: str
    test: str
    package: str
    bad: str
    fixed: str
    beside: list[str] = field(default_factory=list)
    is_missed: bool = False
    fixed_fails_too: bool = False
    fixed_is_vacuous: bool = False
    finding: str = ""
    """Words of the explanation that tell this bug from the others of its release."""

    def requirements(self, version):
        return [f"{self.package}=={version}", *self.beside]

    def expects_of_fixed(self, status):
        """Whether the list says that the fixed release does not pass, but ends with this status."""
        return self.fixed_fails_too or (self.fixed_is_vacuous and status == "vacuous")


def measure(bugs, options):
    """Saves each outcome as soon as it is known, so the table can be made in several sittings."""
    for name, bug in bugs.items():
        for release in options.releases:
            limits = {"runs": options.seeds, "shrink_s": 0}
            if release == "bad":
                limits = {"runs": options.runs, "shrink_s": options.shrink_time}
            outcome = search(bug.requirements(getattr(bug, release)), bug.test, seed=options.seed, **limits)
            progress = f"{outcome.status} after {outcome.run_count} runs and {outcome.cpu_s} CPU s"
            print(f"{name}, {release} release: {progress}", file=sys.stderr)
            _save(f"{name} {release}", outcome)
        bad, fixed = _outcome(f"{name} bad"), _outcome(f"{name} fixed")
        if bad and fixed and bad.status == "invalid" and fixed.has_failed:
            limits = {"seed": options.seed, "runs": REPLAYS, "shrink_s": 0, "replay": bad.path}
            _save(f"{name} replay", search(bug.requirements(bug.fixed), bug.test, **limits))


def _save(key, outcome):
    SAVED.write_text(json.dumps(_saved() | {key: asdict(outcome)}, indent=1))


def _outcome(key):
    return Outcome(**fields) if (fields := _saved().get(key)) else None


def _saved():
    return json.loads(SAVED.read_text()) if SAVED.exists() else {}


def report(bugs):
    """Prints the table in Markdown. Returns whether all results are as good as bugs.toml expects."""
    found, surprises = 0, []
    print(*HEADER, sep="\n")
    for name, bug in bugs.items():
        bad, fixed, replay = (_outcome(f"{name} {kind}") for kind in ("bad", "fixed", "replay"))
        verdict = _verdict(bad, fixed, replay)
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
        if bad and bad.status != "invalid" and not bug.is_missed:
            surprises.append(f"{name} was not found:\n{bad.text}")
        if fixed and fixed.status != "valid" and not bug.expects_of_fixed(fixed.status):
            surprises.append(f"The fixed release of {name} is {fixed.status}:\n{fixed.text}")
    print(
        f"\n{found} of {len(bugs)} bugs were found within {TARGET_S} CPU seconds each.",
        *surprises,
        sep="\n\n",
    )
    return not surprises


def _verdict(bad, fixed, replay):
    """If the fixed release fails too, the failure of the bad one may have another cause. It counts only
    if the fixed release passes the shrunk run."""
    if bad is None:
        return "not run"
    if bad.status != "invalid":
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
    counts = sorted(outcome.runs.items(), key=lambda item: item[0] != "valid")
    return ", ".join(f"{count} {status}" for status, count in counts)
