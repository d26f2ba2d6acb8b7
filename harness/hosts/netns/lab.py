"""Brings a lab up, finds it, and takes it down. Blocking; each takes a few hundred milliseconds, but virtual
machines start for minutes."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, Literal, NamedTuple

from msgspec import Struct

from stormcellar.harness.hosts.agent.command import PATH
from stormcellar.harness.hosts.agent.deadline import wait_until
from stormcellar.harness.hosts.agent.linux.proc import Identity, identify
from stormcellar.harness.hosts.netns import script, state
from stormcellar.harness.hosts.netns.client import ClientNamespace
from stormcellar.harness.hosts.netns.keys import new_key_pair
from stormcellar.harness.hosts.netns.layout import (
    CLIENT,
    RUNTIME,
    LabError,
    LabLayout,
    directory_of,
    layout_of,
)
from stormcellar.harness.hosts.netns.progress import read_progress
from stormcellar.harness.hosts.netns.state import State
from stormcellar.harness.hosts.ssh.host import Host

READY_LIMIT_S: Final = 20.0
"""For all hosts to answer; on an idle machine it takes half a second."""
MACHINES_READY_LIMIT_S: Final = 3600.0
"""For any virtual machine to reach its next step. This is only a last resort, because `vagrant/starter/`
gives each step a deadline that allows for the load."""
BUSY_LIMIT_S: Final = 30.0
"""For another process to finish bringing the lab up or down."""
_POLL_S: Final = 0.01
_MACHINES_POLL_S: Final = 0.1
_TOOLS: Final = {"ip": "iproute2", "mount": "mount", "nsenter": "util-linux", "unshare": "util-linux"}
_ENVIRONMENT: Final = {"PATH": PATH, "LANG": "C.UTF-8"}
_SSHD: Final = {"sshd": "openssh-server"}
LAB_SCRIPT: Final = Path(__file__).resolve().parents[3] / "vagrant/lab.sh"
"""Starts virtual machines. Only checkouts have it, not the installed package."""

Condition = Literal["up", "coming up", "interrupted", "dead", "not understood"]


class Lab(Struct, frozen=True):
    """A running lab. `client` connects to its `hosts`."""

    name: str
    layout: LabLayout
    client: ClientNamespace

    @property
    def hosts(self) -> tuple[Host, ...]:
        return tuple(
            Host(
                name=host.name,
                address=host.address,
                keys=(self.layout.identity,),
                agent=False,
                known_hosts=(self.layout.known_hosts,),
                dial=self.client.dial,
                enter=self.client.enter,
            )
            for host in self.layout.hosts
        )


class Pipe(NamedTuple):
    """File descriptors, as from `os.pipe`."""

    reading: int
    writing: int

    def close(self) -> None:
        for descriptor in self:
            os.close(descriptor)


class LabStatus(Struct, frozen=True):
    """`interrupted`: the process that brought it up was killed. `dead`: its namespace init was killed.
    `harness lab down` removes either. `not understood`: its state file is invalid, or of another version
    or container; `down` raises the reason. `hosts` is None if unknown."""

    name: str
    condition: Condition
    hosts: int | None


def up(
    name: str,
    count: int,
    runtime: Path = RUNTIME,
    lifetime_pipe: Pipe | None = None,
    machines: bool = False,
    logs: Path | None = None,
    on_progress: Callable[[Mapping[str, str]], None] = lambda steps: None,
) -> Lab:
    """Brings up a lab of `count` hosts, which stays until it is taken down. With a `lifetime_pipe` it ends
    when no process has the pipe's writing end any more. Removes leftovers of an earlier lab of that name.
    Raises `LabError`, and then leaves nothing but logs.

    With `machines` the hosts are virtual machines. Their consoles and the lab's log go into the directory
    `logs`; without one they are in the lab's directory, and are copied to a temporary one if the start fails.
    `on_progress` is called with the step of each machine whenever one changes."""
    _demand(_TOOLS if machines else _TOOLS | _SSHD)
    layout = layout_of(name, count, runtime, machines)
    with state.locked(name, runtime, wait_s=BUSY_LIMIT_S) as directory:
        there = state.read(directory)
        if there is not None and there.is_up:
            raise LabError(f"lab {name} is already up: run harness lab down --name {name} first")
        try:
            _end(there, name)
            state.clear(directory)
            _write_files(layout)
            if machines:
                init = _start_machines(layout, lifetime_pipe, logs, on_progress)
            else:
                init = _start_hosts(layout, lifetime_pipe)
            state.write(ready := State(layout, init, ready=True))
            return _lab(ready)
        except BaseException:
            _end(state.read(directory), name)
            state.remove(directory)
            raise


def down(name: str, runtime: Path = RUNTIME) -> bool:
    """Takes a lab down, or removes its leftovers; False if there is none. Raises `LabError`."""
    _demand_root()
    if not directory_of(name, runtime).exists():
        return False
    there = state.read(directory_of(name, runtime))
    if there is not None and there.layout.machines:
        _end(there, name)  # at once, as a start that takes minutes holds the lock
    with state.locked(name, runtime, wait_s=BUSY_LIMIT_S) as directory:
        _end(state.read(directory), name)
        state.remove(directory)
    return True


def sweep(prefix: str, runtime: Path = RUNTIME) -> None:
    """Removes leftovers of labs with this prefix, except labs that are up or being changed."""
    _demand_root()
    for name in [name for name in state.names(runtime) if name.startswith(prefix)]:
        with suppress(LabError), state.locked(name, runtime, wait_s=0) as directory:
            there = state.read(directory)
            if there is None or not there.is_up:
                _end(there, name)
                state.remove(directory)


def find(name: str, runtime: Path = RUNTIME) -> Lab:
    """A running lab; raises `LabError`."""
    _demand_root()
    there = state.read(directory_of(name, runtime))
    if there is None or not there.is_up:
        raise LabError(
            f"lab {name} is not up: run harness lab up --name {name}, with --vagrant for virtual machines"
        )
    return _lab(there)


def list_labs(runtime: Path = RUNTIME) -> list[LabStatus]:
    _demand_root()
    return [_status(name, runtime) for name in state.names(runtime)]


def _status(name: str, runtime: Path) -> LabStatus:
    directory = runtime / "labs" / name
    busy = state.is_locked(directory)
    condition: Condition
    try:
        there = state.read(directory)
    except LabError:
        return LabStatus(name, "not understood", None)
    if there is None or not there.ready:
        condition = "coming up" if busy else "interrupted"
    else:
        condition = "up" if there.is_up else "dead"
    return LabStatus(name, condition, None if there is None else len(there.layout.hosts))


def _lab(there: State) -> Lab:
    client = "ns/net" if there.layout.machines else f"root/run/netns/{CLIENT}"
    return Lab(there.layout.name, there.layout, ClientNamespace(Path(f"/proc/{there.init.pid}", client)))


def _demand(tools: Mapping[str, str]) -> None:
    """Raises `LabError` for missing programs; `tools` has their packages."""
    _demand_root()
    for tool, package in tools.items():
        if shutil.which(tool, path=PATH) is None:
            raise LabError(f"a lab needs the program {tool}: apt-get install {package}")


def _demand_root() -> None:
    if sys.platform != "linux" or os.geteuid() != 0:
        raise LabError(
            "the clusters netns and vagrant, and their labs, need Linux namespaces: "
            'run this on Linux, as root, as with sudo env "PATH=$PATH" harness'
        )


def _write_files(layout: LabLayout) -> None:
    _write(layout.ssh_config, script.ssh_config(layout), 0o600)
    if layout.machines:  # whose keys are written when they have started
        _write(layout.identity, "", 0o600)
        _write(layout.known_hosts, "", 0o644)
        return
    user = new_key_pair()
    passwd = script.etc_passwd(Path("/etc/passwd").read_text("utf-8", "surrogateescape"))
    _write(layout.identity, user.private, 0o600)
    known = ""
    for host in layout.hosts:
        key = new_key_pair()
        known += f"{host.address} {key.public}\n"
        own = layout.host_directory(host)
        for folder in ("etc", "srv", "run/lab", "run/sshd", "run/lock"):
            (own / folder).mkdir(mode=0o755, parents=True)
        _write(own / "etc/hosts", script.etc_hosts(layout), 0o644)
        _write(own / "etc/hostname", f"{host.name}\n", 0o644)
        _write(own / "etc/passwd", passwd, 0o644)
        _write(own / "etc/shadow", script.SHADOW, 0o600)
        _write(own / "run/lab/host_key", key.private, 0o600)
        _write(own / "run/lab/authorized_keys", f"{user.public}\n", 0o644)
        _write(own / "run/lab/sshd_config", script.sshd_config(host), 0o644)
    _write(layout.known_hosts, known, 0o644)


def _write(path: Path, text: str, mode: int) -> None:
    path.touch(mode=mode)
    path.write_text(text, "utf-8", "surrogateescape")
    path.chmod(mode)


def _start_hosts(layout: LabLayout, lifetime_pipe: Pipe | None) -> Identity:
    argv = script.init_argv(layout, str(shutil.which("sshd", path=PATH)), lifetime_pipe is not None)
    init = _start(layout, argv, _ENVIRONMENT, layout.log, lifetime_pipe)
    _wait_until_ready(_lab(State(layout, init, ready=False)), init)
    return init


def _start_machines(
    layout: LabLayout,
    lifetime_pipe: Pipe | None,
    logs: Path | None,
    on_progress: Callable[[Mapping[str, str]], None],
) -> Identity:
    if not LAB_SCRIPT.exists():
        raise LabError("virtual machines need a checkout of Stormcellar, with its folder vagrant")
    directory = (logs or layout.directory / "logs").absolute()
    try:
        directory.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise LabError(f"cannot write the lab's logs to {directory}: {error.strerror}") from None
    env = {
        **os.environ,
        **_ENVIRONMENT,
        "STORMCELLAR_NODES": str(len(layout.hosts)),
        "STORMCELLAR_LOGS": str(directory),
        "STORMCELLAR_PYTHON": sys.executable,
    }
    argv = script.machines_argv(layout, LAB_SCRIPT, lifetime_pipe is not None)
    init = _start(layout, argv, env, directory / "lab.log", lifetime_pipe)
    problem = _wait_for_machines(layout, init, directory, on_progress)
    if not problem:
        return init
    message = f"lab {layout.name} cannot be set up: {problem}"
    if not read_progress(directory).steps:  # no machine was attempted, so the logs have nothing to add
        raise LabError(message)
    if logs is None:
        logs = Path(tempfile.mkdtemp(prefix="stormcellar-lab-"))
        shutil.copytree(directory, logs, dirs_exist_ok=True)
    raise LabError(f"{message}; the lab's log and the machines' consoles are in {logs}")


def _start(
    layout: LabLayout, argv: list[str], env: Mapping[str, str], log_path: Path, lifetime_pipe: Pipe | None
) -> Identity:
    """Starts the namespace's init, and records it before it does anything."""
    pipe = Pipe(*os.pipe()) if lifetime_pipe is None else lifetime_pipe
    try:
        with log_path.open("wb") as log:
            started = subprocess.run(
                argv,
                stdin=pipe.reading,
                stdout=subprocess.PIPE,
                stderr=log,
                cwd="/",
                env=env,
                start_new_session=True,
            )
        try:
            init = identify(int(started.stdout))
        except (ValueError, ProcessLookupError):
            raise LabError(_why_ended(layout, log_path)) from None
        state.write(State(layout, init, ready=False))
        os.write(pipe.writing, b"go\n")
    finally:
        if lifetime_pipe is None:
            pipe.close()
    return init


def _wait_for_machines(
    layout: LabLayout, init: Identity, logs: Path, on_progress: Callable[[Mapping[str, str]], None]
) -> str:
    """Returns what went wrong, if anything. The machines are ready when their keys have been written."""
    steps: Mapping[str, str] = {}
    changed = time.monotonic()
    while layout.known_hosts.read_text().count("\n") < len(layout.hosts):
        is_alive = state.is_alive(init)
        progress = read_progress(logs)
        if not is_alive:
            return progress.failure or _end_of(logs / "lab.log") or "no output"
        if progress.steps != steps:
            steps, changed = progress.steps, time.monotonic()
            on_progress(steps)
        elif time.monotonic() - changed > MACHINES_READY_LIMIT_S:
            doing = "".join(f", {name} is {step}" for name, step in steps.items())
            return f"nothing has happened for {MACHINES_READY_LIMIT_S:g} s{doing}"
        time.sleep(_MACHINES_POLL_S)
    return ""


def _wait_until_ready(lab: Lab, init: Identity) -> None:
    silent = list(lab.hosts)

    def ready() -> bool:
        while silent and _answers(silent[0]):
            del silent[0]
        if silent and not state.is_alive(init):
            raise LabError(_why_ended(lab.layout, lab.layout.log))
        return not silent

    if not wait_until(ready, READY_LIMIT_S, _POLL_S):
        host = silent[0].name
        output = _end_of(lab.layout.directory / "hosts" / host / "log") or "no output"
        raise LabError(f"host {host} of lab {lab.name} does not answer: {output}")


def _answers(host: Host) -> bool:
    with suppress(OSError), host.dial(host.address, host.port, 1.0) as sock:
        return sock.recv(4) == b"SSH-"
    return False


def _why_ended(layout: LabLayout, own_log: Path) -> str:
    logs = (own_log, *(layout.host_directory(host) / "log" for host in layout.hosts))
    output = next((output for log in logs if (output := _end_of(log))), "no output")
    return f"lab {layout.name} cannot be set up: {output}"


def _end_of(log: Path) -> str:
    """The last lines of a log."""
    try:
        lines = log.read_text(errors="replace").split("\n")
    except OSError:
        return ""
    return "; ".join([line.strip() for line in lines if line.strip()][-3:])


def _end(there: State | None, name: str) -> None:
    if there is not None and not state.end(there.init):
        raise LabError(f"processes of lab {name} are still running after SIGKILL: process {there.init.pid}")
