"""The experiment that tells a command which hangs from one that merely follows the harm.

A command may get its response, and yet leave its namespace blocked. Whichever command comes next then gets no
result. That one is innocent if a command that has worked before now fares no better.
"""

from __future__ import annotations

from typing import Final

from stormcellar.checkers.dumps.namespaces import NO_RESULT
from stormcellar.checkers.dumps.records import Script, verb_of
from stormcellar.harness.servers.sorting.experiments import Clue, Laboratory, Request

CANDIDATES_MAX: Final = 4
"""Of the commands that are sent again, because each may cost a timeout."""


def blocking_command(clue: Clue, laboratory: Laboratory) -> str:
    """The command that has blocked the namespace. It is empty unless the last one is shown to be innocent."""
    *earlier, victim = clue.script.commands
    if not earlier or clue.script.commands != clue.script.before:
        return ""

    def unanswered(scripts: list[tuple[str, ...]]) -> list[tuple[str, ...]]:
        observations = laboratory.observe(Request(clue.plan, list(map(Script, scripts))))
        return [
            commands
            for commands, seen in zip(scripts, observations, strict=True)
            if (found := seen.anomalies.get(NO_RESULT + verb_of(commands[-1])))
            and found.script.commands == commands
        ]

    likeliest = sorted(dict.fromkeys(reversed(earlier)), key=lambda each: verb_of(each) != verb_of(victim))
    if not unanswered([(*earlier, each) for each in likeliest[:CANDIDATES_MAX]]):
        return ""
    shorter = unanswered([(*earlier[:length], victim) for length in range(len(earlier))])
    *needed, _ = shorter[0] if shorter else clue.script.commands
    return needed[-1] if needed else ""
