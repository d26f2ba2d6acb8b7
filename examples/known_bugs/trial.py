"""Gives both releases of each bug the search that a user gets by default, several times.

It reports what failed, and not whether that was the listed bug, because only the explanation can tell. See
docs/evidence/blind-trial.md.
"""

import json
import shutil
import sys
from dataclasses import asdict
from statistics import median

from releases import RESULTS
from searches import STOPPED, Outcome, default_search

FOLDER = RESULTS / "trial"
OUTCOME = "outcome.json"
RELEASES = ("bad", "fixed")
HEADER = (
    "| project | bug | bad | failed | CPU s | fixed | failed | CPU s | failures of the bad release alone |",
    "|---|---|---|---|---:|---|---|---:|---|",
)


def measure(bugs, seeds):
    """A search that has been made is not made again, so its first result stands."""
    for number in range(1, seeds + 1):
        for name, bug in bugs.items():
            for release in RELEASES:
                folder = FOLDER / name / f"{release}-{number}"
                if (folder / OUTCOME).exists():
                    continue
                shutil.rmtree(folder, ignore_errors=True)
                folder.mkdir(parents=True)
                outcome = default_search(bug.requirements(getattr(bug, release)), bug.test, folder / "runs")
                (folder / OUTCOME).write_text(json.dumps(asdict(outcome), indent=1))
                progress = f"{outcome.status} after {outcome.cpu_s} CPU s"
                print(f"{name}, {release} release, search {number}: {progress}", file=sys.stderr)


def report(bugs):
    """Prints the table in Markdown."""
    print(*HEADER, sep="\n")
    for name, bug in bugs.items():
        bad, fixed = (_outcomes(name, release) for release in RELEASES)
        own = ", ".join(f"`{cause}`" for cause in sorted(_causes(bad) - _causes(fixed)))
        cells = [
            bug.project,
            f"[{bug.summary}]({bug.link})",
            bug.bad,
            *_cells(bad),
            bug.fixed,
            *_cells(fixed),
        ]
        print(f"| {' | '.join([*cells, own])} |")
    print(f"\nThe explanations are in {FOLDER}. Remove that folder to search again.")


def _outcomes(name, release):
    files = sorted(FOLDER.glob(f"{name}/{release}-*/{OUTCOME}"))
    return [Outcome(**json.loads(file.read_text())) for file in files]


def _causes(outcomes):
    return {cause for outcome in outcomes for cause in outcome.causes}


def _cells(outcomes):
    """A vacuous search fails a test, too."""
    failed = sum(outcome.status not in ("valid", STOPPED) for outcome in outcomes)
    return [f"{failed} of {len(outcomes)}", f"{median(outcome.cpu_s for outcome in outcomes):.0f}"]
