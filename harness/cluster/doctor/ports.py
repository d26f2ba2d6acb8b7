"""Whether the ports of a system are free on the hosts."""

from __future__ import annotations

import inspect
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from stormcellar.harness.cluster.at_once import at_once
from stormcellar.harness.cluster.doctor.checks import CheckOutcome
from stormcellar.harness.cluster.doctor.examine import CheckRow, row
from stormcellar.harness.cluster.doctor.probe import LIMIT_S
from stormcellar.harness.cluster.taken_ports import ON_HOSTS, described
from stormcellar.harness.hosts.agent.command import PATH
from stormcellar.harness.hosts.agent.linux import sockets
from stormcellar.harness.hosts.agent.linux.proc import TAG
from stormcellar.harness.hosts.agent.linux.sockets import TakenPort
from stormcellar.harness.hosts.ssh.connection import Connection
from stormcellar.harness.hosts.ssh.errors import RemoteError

_MAIN: Final = f"""
import json

def is_of_a_run(pid):
    with suppress(OSError), open("/proc/%d/environ" % pid, "rb") as file:
        return b"{TAG}=" in file.read()

found = [taken_port(one) for one in listeners([*map(int, sys.argv[1:])]) if not one.is_on_loopback]
print(json.dumps([taken for taken in found if not is_of_a_run(taken.pid)]))
"""
"""Follows the text of `sockets`. The daemons of other runs have their own rows in the doctor's table."""


async def examine_ports(ports: Sequence[int], connections: Mapping[str, Connection]) -> list[CheckRow]:
    """A row for each host, all of which must have Python."""
    program = (inspect.getsource(sockets) + _MAIN).encode()
    words = ["env", f"PATH={PATH}", "python3", "-I", "-", *map(str, ports)]

    async def look(node: str) -> CheckOutcome:
        done = await connections[node].run(words, sudo=True, stdin=program, timeout_s=LIMIT_S)
        if taken := msgspec.json.decode(done.stdout, type=list[TakenPort]):
            return CheckOutcome(False, described(taken), ON_HOSTS)
        return CheckOutcome(True, f"free: {', '.join(map(str, ports))}")

    outcomes, errors = await at_once(connections, look, RemoteError, msgspec.DecodeError)
    for node, error in errors.items():
        outcomes[node] = CheckOutcome(False, f"its listeners could not be listed: {error}")
    return [row(node, "ports", outcomes[node], True) for node in connections]
