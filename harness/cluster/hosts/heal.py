"""`harness heal`: ends leftover fault agents on hosts, and undoes what their undo logs hold."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec import Struct

from stormcellar.harness.cluster.agent_bundle import PROGRAM, STATE_DIR, deliver, inspect_host
from stormcellar.harness.cluster.at_once import at_once
from stormcellar.harness.cluster.hosts.agent_client import format_undone
from stormcellar.harness.hosts.ssh.connection import Connection
from stormcellar.harness.hosts.ssh.errors import RemoteError
from stormcellar.harness.hosts.ssh.host import Host

HEAL_LIMIT_S: Final = 180.0
"""For one host. An agent that does not end is killed, and each entry has its own limit."""


class _Healed(Struct, frozen=True):
    """The output of the agent's `heal`; `ended` is the process of an agent that was still running."""

    ended: int | None
    undone: list[str]
    failed: list[str]


class HostReport(Struct, frozen=True):
    """`clean`: certainly no fault is left on the host. `sentence` names the host."""

    host: str
    clean: bool
    sentence: str


async def heal(hosts: Sequence[Host], set_aside: bool = False) -> list[HostReport]:
    """Heals all hosts at the same time; returns a report for each, in order. With `set_aside`, an undo log
    with an unreadable line is renamed once all its other entries are undone. Raises nothing."""
    by_name = {host.name: host for host in hosts}

    async def one(name: str) -> HostReport:
        async with Connection(by_name[name]) as connection:
            return await _heal(connection, set_aside)

    reports, errors = await at_once(by_name, one, RemoteError)
    reports |= {name: HostReport(name, False, str(error)) for name, error in errors.items()}
    return [reports[name] for name in by_name]


async def _heal(connection: Connection, set_aside: bool) -> HostReport:
    name = connection.host.name
    found = await inspect_host(connection)
    if not found.state_dir:
        return HostReport(name, True, f"{name}: nothing was left")
    await deliver(connection, found)
    command = ["python3", PROGRAM, "heal", STATE_DIR, *(["set-aside"] if set_aside else [])]
    completed = await connection.run(command, sudo=True, timeout_s=HEAL_LIMIT_S)
    try:
        healed = msgspec.json.decode(completed.stdout, type=_Healed)
    except msgspec.MsgspecError:
        return HostReport(name, False, f"{name}: invalid answer of the fault agent: {completed.text[:100]!r}")
    ended = "" if healed.ended is None else "the fault agent of a run was ended; "
    return HostReport(
        name, not healed.failed, f"{name}: {ended}{format_undone(healed.undone, healed.failed)}"
    )
