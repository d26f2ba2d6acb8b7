"""The parts of CI, and the commands of each.

A landing runs `basics`, `fixed`, `core`, `kubernetes` and one slice. With all the other slices, that is
everything once.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from tests.ci.settings import ROOT, Group, Settings, file_of, minutes

CORE = "core and not containers"
TAKE_TURNS = "not fixed and not core and not kubernetes and not containers"
"""The markers of the slow tests in `core` and in the slices. `nightly-containers` runs the remaining ones."""
SPLIT = "-p pytest-split --durations-path .ci/durations.json --splitting-algorithm duration_based_chunks"
"""This algorithm keeps neighbours together, so the tests of a file can share one search."""
CORPORA = ROOT.parent / "shared/corpora"


@dataclass(frozen=True)
class Step:
    name: str
    command: Sequence[str]
    variables: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Part:
    name: str
    description: str
    steps: Sequence[Step]


def basics() -> Part:
    # As under cron and sudo: another kind of terminal, and a HOME that the user database does not know.
    no_terminal = {"TERM": "dumb", "HOME": "/nonexistent"}
    reports = ["tests/harness/one_run/report", "--ignore", "tests/harness/one_run/report/html"]
    pytest = [
        ".venv/bin/python",
        "-m",
        "pytest",
        "-q",
        *reports,
        "tests/harness/hosts/ssh/test_hosts_file.py",
    ]
    steps = [
        Step(
            "make run", ["make", "run"]
        ),  # It comes before the tools for development, as it does for a user.
        Step("make check", ["make", "check"]),
        Step("make test", ["make", "test"], _strict()),
        Step("tests without a terminal", pytest, _strict() | no_terminal),
    ]
    return Part("basics", "make run, make check and make test", steps)


def fixed(settings: Settings, durations_s: Mapping[str, float]) -> Part:
    paths = dict.fromkeys(map(file_of, settings.fixed))
    step = _slow_tests("fixed", "MARKERS=fixed", f"TESTS={' '.join(paths)}")
    total_s = group_duration_s("fixed", settings, durations_s)
    return Part("fixed", f"the slow tests that .ci/parts.toml lists, recorded at {minutes(total_s)}", [step])


def core(settings: Settings, durations_s: Mapping[str, float]) -> Part:
    step = _slow_tests("core", f"MARKERS={CORE}", f"TESTS={' '.join(settings.core_folders)}")
    total_s = group_duration_s("core", settings, durations_s)
    return Part("core", f"the cheap slow tests of the core, recorded at {minutes(total_s)}", [step])


def kubernetes(settings: Settings, durations_s: Mapping[str, float]) -> Part:
    step = _slow_tests("kubernetes", f"TESTS={' '.join(settings.kubernetes)}", "WAITING_WORKERS=0")
    total_s = group_duration_s("kubernetes", settings, durations_s)
    return Part("kubernetes", f"a red and a green verdict in the lab, recorded at {minutes(total_s)}", [step])


def slices(settings: Settings, durations_s: Mapping[str, float]) -> list[Part]:
    parts = []
    each = minutes(slice_duration_s(settings, durations_s))
    for number in range(1, settings.test_slices + 1):
        name = f"slice-{number}"
        options = f"{SPLIT} --splits {settings.test_slices} --group {number}"
        step = _slow_tests(name, f"MARKERS={TAKE_TURNS}", f"OPTIONS={options}")
        parts.append(
            Part(name, f"one of {settings.test_slices} slices of the slow tests, recorded at {each}", [step])
        )
    for jobs_s in settings.job_slices:
        # The workflow does not forbid skipped tests, so these jobs do not get the strict variables either.
        steps = [Step(job, ["make", job, "SIZE=small"]) for job in jobs_s]
        description = f"{', '.join(jobs_s)}, recorded at {minutes(sum(jobs_s.values()))}"
        parts.append(Part(f"slice-{len(parts) + 1}", description, steps))
    return parts


def group_duration_s(group: Group, settings: Settings, durations_s: Mapping[str, float]) -> float:
    return sum(durations_s[test] for test in durations_s if settings.group_of(test, durations_s) == group)


def slice_duration_s(settings: Settings, durations_s: Mapping[str, float]) -> float:
    return group_duration_s("slices", settings, durations_s) / settings.test_slices


def _slow_tests(name: str, *settings: str) -> Step:
    return Step(name, ["make", "test-all", "TIER=rest", *settings], _strict())


def _strict() -> dict[str, str]:
    """The variables with which a skipped test fails."""
    variables = {"STORMCELLAR_NO_SKIPS": "1"}
    if CORPORA.is_dir():
        variables["STORMCELLAR_CORPORA"] = str(CORPORA)
    return variables
