"""Systemd as a `ServiceManager`. The fault agent reports and changes the units, and the journal has their
exits and logs."""

from __future__ import annotations

import inspect
import json
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import trio

from stormcellar.harness.cluster.at_once import at_once
from stormcellar.harness.cluster.attached.manager import Exit, Program
from stormcellar.harness.cluster.hosts.lifecycle import LOG_BYTES, for_each
from stormcellar.harness.cluster.real_nodes import Background
from stormcellar.harness.cluster.systemd import journal_text
from stormcellar.harness.cluster.systemd.adopted_hosts import AdoptedHosts
from stormcellar.harness.cluster.systemd.examination import as_root
from stormcellar.harness.core.interfaces.cluster import ClusterError, NodeState, TooSlow
from stormcellar.harness.hosts.agent.linux import systemd
from stormcellar.harness.hosts.agent.linux.systemd import Unit
from stormcellar.harness.hosts.ssh.errors import RemoteError

PROCESS_EXIT: Final = "98e322203f7a4ed290d09fe03c09fe15"
"""The id of systemd's message about an exit. Systemd only logs the exits that it counts as failures."""
PANIC_LINES: Final = 2000
"""How far from its end a log is searched for a panic."""
LATE_LINES_S: Final = 0.02
"""The journal may receive a program's last lines a little after its exit."""
STOP_LIMIT_S: Final = 300.0
POLL_S: Final = 0.1
_JOURNAL: Final = (
    'size=$1 script=$2; shift 2; journalctl --sync; journalctl -q --no-pager --all --output=json "$@" | '
)
_AS_JSON: Final = 'tail -c "$size"'
_AS_TEXT: Final = 'python3 -I -c "$script" "$size"'


class Systemd:
    """Implements `ServiceManager` and `StopsForGood` for the units that the `hosts` have adopted."""

    noun = "unit"

    def __init__(self, hosts: AdoptedHosts) -> None:
        self._hosts = hosts
        self._units = hosts.units
        self._paused: dict[str, str] = {}
        """The nodes that `freeze` has frozen, each with its boot. One whose server alone is frozen still
        counts as up."""

    async def now_s(self, node: str) -> float:
        answer = await self._hosts.ask(node, "monotonic", {})
        return self._hosts.boot_s[node] + float(answer["now_s"])

    async def inspect(self) -> Mapping[str, Sequence[Program]]:
        """A fault of another node must not wait for a host that is rebooting."""
        found, errors = await at_once(self._units, self._programs_unless_rebooting, ClusterError)
        for error in errors.values():
            raise error
        return {node: programs for node, programs in found.items() if programs}

    async def _programs_unless_rebooting(self, node: str) -> list[Program]:
        async def cancel_if_rebooting(scope: trio.CancelScope) -> None:
            while not self._hosts.may_be_rebooting(node):  # noqa: ASYNC110 -- there is no event for it
                await trio.sleep(POLL_S)
            scope.cancel()

        watcher, scope = Background(), trio.CancelScope()
        watcher.start(partial(cancel_if_rebooting, scope))
        try:
            with scope:
                return await self._programs(node)
            return []
        finally:
            with trio.CancelScope(shield=True):
                await watcher.stop()

    async def _programs(self, node: str) -> list[Program]:
        answer = await self._hosts.ask(node, "units", {"port": self._hosts.system.port})
        units = systemd.parse(answer["shown"])
        first, *others = [self._program(node, unit, answer["frozen"]) for unit in units]
        return [first._replace(server=answer["server"]), *others]

    def _program(self, node: str, unit: Unit, frozen: Collection[str]) -> Program:
        """A unit that forks has no main process for a while, and counts as down until it has one."""
        state: NodeState = "up" if unit.pid else "down"
        boot = self._hosts.boot_of(node)
        if unit.name in frozen and self._paused.get(node) == boot:
            state = "paused"
        started_s = self._hosts.boot_s[node] + unit.started_s if unit.started_s else 0.0
        return Program(unit.name, state, started_s, unit.status, will_restart=unit.will_restart, boot=boot)

    async def exits(self, node: str, since_s: float) -> Sequence[Exit]:
        matches = [f"MESSAGE_ID={PROCESS_EXIT}", "_PID=1", "COMMAND=ExecStart"]
        lines = await self._journal(node, since_s, _AS_JSON, "--boot", *matches)
        exits = []
        for entry in map(json.loads, lines.splitlines()):
            at_s = self._hosts.boot_s[node] + int(entry["__MONOTONIC_TIMESTAMP"]) / 1e6
            number = int(entry["EXIT_STATUS"])
            exits.append(Exit(entry["UNIT"], at_s, number if entry["EXIT_CODE"] == "exited" else -number))
        return exits

    async def last_lines(self, node: str, program: str, since_s: float, until_s: float | None) -> list[str]:
        until = [] if until_s is None else [f"--until=@{until_s + LATE_LINES_S:.6f}"]
        output = await self._journal(node, since_s, _AS_TEXT, *until, f"_SYSTEMD_UNIT={program}")
        return output.split("\n")[:-1][-PANIC_LINES:]

    async def save_log(self, node: str, since_s: float, log: Path) -> None:
        """It includes what systemd has said about the units."""
        units = [f"--unit={name}" for name in self._units[node]]
        await trio.Path(log).write_text(await self._journal(node, since_s, _AS_TEXT, *units))

    async def _journal(self, node: str, since_s: float, reader: str, *options: str) -> str:
        words = ["sh", "-c", _JOURNAL + reader, "sh", str(LOG_BYTES), inspect.getsource(journal_text)]
        words += [f"--since=@{since_s:.6f}", *options]
        connection = self._hosts.sites[node].host
        with suppress(RemoteError):
            return await as_root(connection, *words)
        await self.now_s(node)  # which waits for a host that is rebooting
        try:
            return await as_root(connection, *words)
        except RemoteError as error:
            raise ClusterError(str(error)) from None

    async def end(self, nodes: Sequence[str], is_graceful: bool) -> None:
        self._forget_pauses(nodes)
        if is_graceful:
            await self._hosts.broadcast("thaw-units", nodes)
            await for_each(nodes, self._stop)
        else:
            await self._hosts.broadcast("kill-units", nodes)

    async def _stop(self, node: str) -> None:
        """Stops one unit after the other, so that the database can still tell its coordinator."""
        for name in self._units[node]:
            await self._stop_unit(node, name, is_final=False)

    async def stop_for_good(self, node: str, programs: Collection[str]) -> None:
        for name in programs:
            await self._stop_unit(node, name, is_final=True)

    async def _stop_unit(self, node: str, name: str, is_final: bool) -> None:
        position = self._units[node].index(name)
        await self._hosts.ask(node, "stop-unit", {"unit": name, "is_final": is_final})
        with trio.move_on_after(STOP_LIMIT_S) as limit:
            while not await self._has_stopped(node, position):  # noqa: ASYNC110 -- systemd sends no event
                await trio.sleep(POLL_S)
        if limit.cancelled_caught:
            raise TooSlow(f"{node}: {name} has not stopped after {STOP_LIMIT_S:g} s")

    async def _has_stopped(self, node: str, position: int) -> bool:
        answer = await self._hosts.ask(node, "units", {"port": self._hosts.system.port})
        return systemd.parse(answer["shown"])[position].state in ("inactive", "failed")

    async def start(self, nodes: Sequence[str]) -> Collection[str]:
        await self._hosts.broadcast("start-units", nodes)
        return ()

    async def freeze(self, nodes: Sequence[str], is_frozen: bool) -> None:
        if is_frozen:
            self._paused |= {node: self._hosts.boot_of(node) for node in nodes}
        await self._hosts.broadcast("freeze-units" if is_frozen else "thaw-units", nodes)
        if not is_frozen:
            self._forget_pauses(nodes)

    def _forget_pauses(self, nodes: Sequence[str]) -> None:
        self._paused = {node: boot for node, boot in self._paused.items() if node not in nodes}
