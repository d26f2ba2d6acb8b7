"""A hang is blamed on the command that has caused it."""

from types import SimpleNamespace

import pytest

from stormcellar.checkers.dumps.namespaces import NO_RESULT
from stormcellar.checkers.dumps.records import Script, verb_of
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.servers.sorting.blocking import blocking_command
from stormcellar.harness.servers.sorting.experiments import Clue, Observation


def observe(request):
    """`PUB wrong` blocks all later publications, and `SCAN` hangs by itself once there is a stream."""
    for script in request.scripts:
        anomalies = {}
        for count, command in enumerate(script.commands, 1):
            before = script.commands[: count - 1]
            if (verb_of(command) == "PUB" and "PUB wrong" in before) or (
                command == "SCAN" and "ADD" in before
            ):
                anomalies[NO_RESULT + verb_of(command)] = SimpleNamespace(script=Script((*before, command)))
                break
        yield Observation(anomalies)


@pytest.mark.parametrize(
    ("commands", "guilty"),
    [
        (("ADD", "PUB a", "PUB wrong", "INFO", "PUB b"), "PUB wrong"),
        (("ADD", "PUB wrong", "PUB b"), "PUB wrong"),
        (("ADD", "PUB a", "SCAN"), ""),
    ],
)
def test_only_a_victim_is_innocent(commands, guilty):
    clue = Clue(Plan(), Script(commands), NO_RESULT + verb_of(commands[-1]))
    assert blocking_command(clue, SimpleNamespace(observe=observe)) == guilty
