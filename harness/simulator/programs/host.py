"""A simulated host that runs users' programs."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import assert_never

from stormcellar.harness.core.interfaces.cluster import NodeState
from stormcellar.harness.core.records.log_file import end_of
from stormcellar.harness.core.runner.deaths import ProcessExit
from stormcellar.harness.core.world.clock import WallClock
from stormcellar.harness.core.world.disk import DiskState
from stormcellar.harness.core.world.network import Network
from stormcellar.harness.core.world.world import MS, SECOND, World
from stormcellar.harness.hosts.agent.last_words import read_last_words
from stormcellar.harness.simulator.inside.durable import keep_all, lose_unsynced
from stormcellar.harness.simulator.programs.file_steps import FileSteps
from stormcellar.harness.simulator.programs.fork_server import Starter
from stormcellar.harness.simulator.programs.member import Member
from stormcellar.harness.simulator.programs.process import Process
from stormcellar.harness.simulator.programs.wires import Station, Wires
from stormcellar.harness.simulator.protocol import actions, events
from stormcellar.harness.simulator.protocol.order import Order

FIRST_PID = 100
BOOT_MIN_NS, BOOT_MAX_NS = 5 * SECOND, 30 * SECOND
"""The time from the boot of a host to the start of its programs."""
UPTIME_MAX_NS = 100_000 * SECOND
STACKS_NS = 50 * MS
"""The time that processes get to write their stacks."""


@dataclass(frozen=True, slots=True)
class Program:
    """A program of a node. `arguments` are the interpreter's command-line arguments."""

    name: str
    server: Starter
    arguments: Sequence[str] | str
    env: Mapping[str, str]
    cwd: str
    log: Path


class ProgramHost:
    """`programs` returns the node's programs at each start. `on_death` gets the sentence with the reason, and
    the exit, when one of them has ended by itself."""

    def __init__(
        self,
        world: World,
        wires: Wires,
        hosts: Mapping[str, str],
        on_death: Callable[[str, str, ProcessExit], object],
        station: Station,
        programs: Callable[[], Sequence[Program]],
        home: str,
        kept: str = "",
    ) -> None:
        """`hosts`: the addresses of all hosts by name. `kept`: the directory for synced data; empty without
        power failures."""
        self.name = station.name
        self.clock = WallClock()
        self.disk = DiskState()
        self.station = station
        self.lag_ms = 0.0
        """The most by which its processes wake up late."""
        self.reports_syncs = self.reports_files = False
        self.held_up_s = 0.0
        """The time that its processes have lost to preemption and lag."""
        self.uses: list[actions.Used] = []
        self.stops: list[tuple[int, events.Stop]] = []
        """Each preemption with its virtual time. `stop_at` repeats one."""
        self.isolation = ""
        """The rules that keep its processes away from the user's files (`isolation.py`)."""
        self.processes: dict[str, Process] = {}
        self._world = world
        self._wires = wires
        self._file_steps = FileSteps(world, wires, station.name)
        self._hosts = dict(hosts)
        self._programs = programs
        self._on_death = on_death
        self._home = home
        self._kept = kept
        self._is_calm = self._has_ordered_stops = False
        self._last_pid = FIRST_PID
        self._boots = world.random(f"boots of {self.name}")
        self._boot = -self._boots.randrange(BOOT_MAX_NS, UPTIME_MAX_NS)
        """The virtual time at which the host's monotonic clock was zero."""

    def state(self) -> NodeState:
        if not self.processes:
            return "down"
        return "paused" if any(process.is_paused for process in self.processes.values()) else "up"

    def start(self, network: Network | None = None) -> None:
        if not self.station.is_on:
            self._boot = self._world.now - self._boots.randrange(BOOT_MIN_NS, BOOT_MAX_NS)
            self.station.lingering.clear()
        self.station.is_on = True
        self.station.accepting.clear()
        for program in self._programs():
            self.begin(program)

    def keep_files(self) -> None:
        """Counts all files as synced, if power failures may come."""
        if self._kept:
            keep_all(Path(self._home), Path(self._kept))

    def begin(self, program: Program) -> Process:
        order = Order(
            argv=program.arguments if isinstance(program.arguments, str) else list(program.arguments),
            env=dict(program.env),
            cwd=program.cwd,
            log=str(program.log),
            address=self.station.address,
            hosts=self._hosts,
            boot=self._boot,
            home=self._home,
            kept=self._kept,
            isolation=self.isolation,
            lag_ms=self.lag_ms,
            reports_syncs=self.reports_syncs,
            reports_files=self.reports_files,
        )
        name = self.name if program.name == "" else f"{self.name} ({program.name})"
        process = Process(self._world, program.server, self, name, self.for_new_process(order))
        self.processes[program.name] = process
        return process

    # `Owner` of its processes ------------------------------------------------------------------------

    def use_file(self, member: Member, at: int, use: actions.UseFile) -> None:
        self._file_steps.take(member, at, use)

    def for_new_process(self, order: Order) -> Order:
        self._last_pid += 1
        rng = self._world.random(f"{self.name} process {self._last_pid}")
        return order._replace(
            pid=self._last_pid,
            seed=rng.getrandbits(62),
            priorities=0 if self._is_calm else rng.getrandbits(62),
            lingering=tuple(self.station.lingering.items()),
            disk=(self.disk.full, self.disk.slowness),
        )

    def wall_offset(self) -> int:
        return self.clock.read(self._world.now) - self._world.now

    def act(self, process: Process, at: int, action: actions.HostAction) -> None:
        wires, station = self._wires, self.station
        match action:
            case actions.Send():
                wires.data(process, at, *action)
            case actions.HeldUp():
                self.held_up_s += action.duration_s
                if action.stop is not None:
                    self.stops.append((at, events.Stop(*action.stop)))
            case actions.Sync():
                if wires.peers is not None:
                    wires.peers.sync(self.name, at, action)
            case actions.Used():
                self.uses.append(action)
            case actions.Connect():
                wires.connect(station, process, at, *action)
            case actions.Close():
                wires.close(process, at, action.connection)
            case actions.Abort():
                wires.close(process, at, action.connection, resets=True)
            case actions.Shut():
                wires.shut(process, at, action.connection)
            case actions.Listen(port, backlog):
                station.backlogs[port] = backlog
                if station.listeners.get(port) is not process:
                    station.listeners[port], station.unaccepted[port] = process, 0
            case actions.Take():
                station.unaccepted[action.port] -= 1
                station.accepting.add(action.port)
            case actions.GiveRoom():
                wires.room(process, at, *action)
            case actions.SetPatience():
                wires.set_patience(process, at, *action)
            case actions.Unreceive():
                station.receivers.pop(action.port, None)
            case actions.Unlisten():
                station.listeners.pop(action.port, None)
            case actions.Receive():
                station.receivers[action.port] = process
            case actions.SendDatagram():
                wires.datagram(station, at, *action)
            case _:
                assert_never(action)

    def ended(self, process: Process, status: int) -> None:
        if process.is_stopping:
            self._disconnect(process)
            return
        self._forget(process)
        why = f"{process.name} ended with status {status}: {last_line(process.log)}"
        self._on_death(self.name, why, ProcessExit(status, *read_last_words(process.log, process.log_start)))

    def killed(self, process: Process) -> None:
        """Disconnects a killed process. It counts as running until `kill` or `terminate` reports it."""
        self._disconnect(process)

    # Faults ------------------------------------------------------------------------------------------

    def kill(self) -> None:
        """Ends the processes without warning; the files stay."""
        for process in list(self.processes.values()):
            process.kill()
            self._forget(process)

    def pause(self) -> bool:
        running = [process for process in self.processes.values() if not process.is_paused]
        for process in running:
            process.pause()
        return bool(running)

    def resume(self) -> int:
        return sum([process.resume() for process in self.processes.values()])

    def calm_down(self) -> None:
        """Ends the preemption of threads and the lag, for good. They slow a program down, which must not
        count against it when it has to show that it works again."""
        if not self._is_calm or self._has_ordered_stops:
            self._is_calm, self._has_ordered_stops = True, False
            for process in self.processes.values():
                process.post(events.Calm())

    def stop_at(self, stop: events.Stop) -> None:
        """Preempts one thread of each running process at this place, even if the host is calm. `calm_down`
        withdraws the stops that no thread has reached."""
        self._has_ordered_stops = True
        for process in self.processes.values():
            process.post(stop)

    def watch_variables(self) -> None:
        """Fills `uses` until `calm_down` is called."""
        self._has_ordered_stops = True
        for process in self.processes.values():
            process.post(events.WatchVariables())

    def ask_for_stacks(self) -> None:
        """Its Python processes write them into their logs within `STACKS_NS`."""
        for process in self.processes.values():
            process.post(events.Stacks())

    def log(self, text: str) -> None:
        """Does nothing, because the host's programs write their own logs."""

    def fill(self, full: bool) -> None:
        self.disk.full = full
        self._tell_disk()

    def slow(self, factor: float) -> None:
        self.disk.slowness = factor
        self._tell_disk()

    def _tell_disk(self) -> None:
        for process in self.processes.values():
            process.post(events.Disk(self.disk.full, self.disk.slowness))

    def lose_power(self, surviving: Callable[[int], int]) -> int:
        """Ends the processes, of which others hear nothing more; returns the number of lost bytes.
        `surviving`: see `lose_unsynced`."""
        self.station.is_on = False
        self.kill()
        return lose_unsynced(Path(self._home), Path(self._kept), surviving)

    def _forget(self, process: Process) -> None:
        self.processes = {name: other for name, other in self.processes.items() if other is not process}
        self._disconnect(process)

    def _disconnect(self, process: Process) -> None:
        for ports in (self.station.listeners, self.station.receivers):
            for port in [port for port, owner in ports.items() if owner is process]:
                del ports[port]
        self._wires.end(process)


def last_line(log: Path) -> str:
    """The last line of text that a program has written, without the frame around a group of exceptions."""
    try:
        lines = end_of(log).strip().splitlines()
    except OSError:
        lines = []
    texts = [line.strip(" |") for line in lines if any(map(str.isalnum, line))]
    return texts[-1] if texts else "it has written nothing"
