"""Asks for the user's consent before a drill disrupts servers that others use.

Consent is the names of the hosts, typed or passed as `--confirm`. It is no part of a plan, and is removed
from the recorded command line, so that nothing which we store or print can give it again.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence

from stormcellar.checkers.operations import joined
from stormcellar.escape import one_line
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.core.records.drill import Drill


def warning(plan: Plan, drill: Drill, writes_to: str) -> list[str]:
    """The lines that say what the drill will do."""
    victim = "the leader" if drill.aims_at_leader else "a random host"
    lines = [f"This drill disrupts the servers on {joined(plan.nodes)}. Each incident happens to {victim}:"]
    lines += [f"  {incident.name:<18}{incident.about}" for incident in drill.incidents]
    if drill.left_out:
        lines.append("These cannot be played:")
        lines += [f"  {incident.name:<18}{incident.reason}" for incident in drill.left_out]
    lines += [
        f"It writes to {writes_to}.",
        "Everybody else who uses this cluster will have outages, and a watchdog may reboot a host.",
        "A badly configured cluster can LOSE ITS EXISTING DATA, so have a backup.",
    ]
    return [*map(one_line, lines)]


def check_confirmation(confirmed: str | None, hosts: Sequence[str]) -> None:
    """Raises `PlanError` unless `--confirm` names exactly these hosts, or the user can be asked."""
    if confirmed is None and not _has_terminal():
        raise PlanError(
            f"this drill causes outages on {joined(hosts)}, and a badly configured cluster can lose its "
            "existing data; to agree, run it in a terminal, or pass the names of those hosts to --confirm, "
            "separated by commas"
        )
    if confirmed is not None and _names(confirmed) != sorted(hosts):
        raise PlanError(f"--confirm is {confirmed!r}, but the drill would disrupt {joined(hosts)}")


def obtain_consent(confirmed: str | None, hosts: Sequence[str], lines: Sequence[str]) -> list[str]:
    """Returns the names that the user has given. Raises `PlanError` unless they are those of the hosts."""
    check_confirmation(confirmed, hosts)
    if confirmed is not None:
        return _names(confirmed)
    question = "To agree, type the names of the hosts, separated by commas: "
    print(*lines, question, sep="\n", end="", file=sys.stderr, flush=True)
    typed = _names(sys.stdin.readline())
    if typed != sorted(hosts):
        raise PlanError(f"you have not typed the names {joined(hosts)}, so nothing was changed")
    return typed


def without_consent(words: Sequence[str]) -> list[str]:
    """The words of a command line that has been parsed, without `--confirm` or any abbreviation of it."""
    kept, remaining = [], iter(words)
    for word in remaining:
        name, has_value, _ = word.partition("=")
        if not (len(name) > len("--con") and "--confirm".startswith(name)):
            kept.append(word)
        elif not has_value:
            next(remaining)
    return kept


def _names(text: str) -> list[str]:
    return sorted(text.replace(",", " ").split())


def _has_terminal() -> bool:
    return bool(sys.stdin and sys.stdin.isatty() and sys.stderr.isatty())
