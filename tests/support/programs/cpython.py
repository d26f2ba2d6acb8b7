"""Runs CPython's own tests in a simulated process. They come with the installed Python, or from the package
`libpython3.X-testsuite` on Debian."""

from __future__ import annotations

from tests.support.programs.snippets import Machine

RUNNER = """
import fnmatch, importlib, unittest, warnings
warnings.simplefilter("ignore")
from test import support
support.use_resources = []

def flat(suite):
    for one in suite:
        yield from flat(one) if isinstance(one, unittest.TestSuite) else [one]

def matches(name, patterns):
    return any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns)

module = importlib.import_module("test." + MODULE)
for test in flat(unittest.defaultTestLoader.loadTestsFromModule(module)):
    name = ".".join(test.id().split(".")[-2:])
    if matches(name, INCLUDED) and not matches(name, EXCLUDED):
        print("\\n@", name, "did not end")
        result = unittest.TestResult()
        unittest.TestSuite([test]).run(result)
        problems = [text.strip().splitlines()[-1] for _, text in result.errors + result.failures]
        print("\\n@", name, problems[0] if problems else "skipped" if result.skipped else "passed")
print("\\n@ all passed")
"""


def outcomes(machine: Machine, module: str, included: list[str], excluded: list[str]) -> dict[str, str]:
    """The outcome of each test whose name, such as `Class.test_x`, matches the patterns: `passed`, `skipped`
    or its error. After a test that hangs or stops its process, a new process continues with the next one."""
    found: dict[str, str] = {}
    while True:
        settings = f"MODULE, INCLUDED, EXCLUDED = {module!r}, {included!r}, {[*excluded, *found]!r}"
        output = machine.run(settings + RUNNER, seconds=600)
        new = dict(line[2:].split(" ", 1) for line in output.splitlines() if line.startswith("@ "))
        assert new, output
        if new.pop("all", None):
            return found | new
        last = next(reversed(new))
        found |= new | {last: f"{new[last]}: {output.strip().splitlines()[-1]}"}
