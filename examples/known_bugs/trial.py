"""Gives both releases of each bug the search that a user gets by default. See
docs/evidence.md."""

import json
import shutil
import sys
from dataclasses import asdict
from statistics import median

from releases import RESULTS
from searches import STOPPED, Outcome, default_search, plain_run

FOLDER = RESULTS / "trial"
OUTCOME = "outcome.json"
RELEASES = ("bad", "fixed")
HEADER = (
    "| project | bug | bad | found | CPU s | fixed | failed | CPU s |",
    "|---|---|---|---|---:|---|---|---:|",
)


def check(bugs):
    """Installs both releases, and prints the result of a plain run of each. Returns whether none failed."""
    outcomes = []
    for name, bug in bugs.items():
        for release in RELEASES:
            outcome = plain_run(bug.requirements(getattr(bug, release)), bug.test)
            print(f"{name}, {release} release: {outcome.status} after {outcome.cpu_s} CPU s\n{outcome.text}")
            outcomes.append(outcome)
    return not any(outcome.has_failed or outcome.status == STOPPED for outcome in outcomes)


def measure(bugs, seeds, limit_s):
    """A search that has been made is not made again, so its first result stands."""
    for number in range(1, seeds + 1):
        for name, bug in bugs.items():
            for release in RELEASES:
                folder = FOLDER / name / f"{release}-{number}"
                if (folder / OUTCOME).exists():
                    continue
                shutil.rmtree(folder, ignore_errors=True)
                folder.mkdir(parents=True)
                requirements = bug.requirements(getattr(bug, release))
                outcome = default_search(requirements, bug.test, folder / "runs", limit_s)
                (folder / OUTCOME).write_text(json.dumps(asdict(outcome), indent=1))
                progress = f"{outcome.status} after {outcome.cpu_s} CPU s"
                print(f"{name}, {release} release, search {number}: {progress}", file=sys.stderr)


def report(bugs):
    """Prints the table in Markdown. Returns whether all results are as good as the list expects."""
    found, surprises = 0, []
    print(*HEADER, sep="\n")
    for name, bug in bugs.items():
        bad, fixed = (_outcomes(name, release) for release in RELEASES)
        hits = [each for each in bad if _shows(each, bug)]
        alarms = [each for each in fixed if each.has_failed or each.status not in ("valid", STOPPED)]
        cells = [bug.project, f"[{bug.summary}]({bug.link})"]
        cells += [bug.bad, *_cells(hits, bad), bug.fixed, *_cells(alarms, fixed)]
        print(f"| {' | '.join(cells)} |")
        found += (is_found := 2 * len(hits) > len(bad))
        if not (is_found or bug.is_missed):
            surprises.append(f"{name} was not found:\n{bad[-1].text}")
        if new := [each for each in alarms if not bug.expects_of_fixed(each.status)]:
            surprises.append(f"The fixed release of {name} is {new[0].status}:\n{new[0].text}")
    summary = f"{found} of {len(bugs)} bugs were found. To search again, remove the explanations in {FOLDER}."
    print(f"\n{summary}", *surprises, sep="\n\n")
    return not surprises


def _outcomes(name, release):
    files = sorted(FOLDER.glob(f"{name}/{release}-*/{OUTCOME}"))
    return [Outcome(**json.loads(file.read_text())) for file in files]


def _shows(outcome, bug):
    """A missed bug has no known explanation, so a failure of its release is another bug."""
    return outcome.has_failed and not bug.is_missed and bug.finding in " ".join(outcome.text.split())


def _cells(some, outcomes):
    return [f"{len(some)} of {len(outcomes)}", f"{median(each.cpu_s for each in outcomes):.0f}"]
