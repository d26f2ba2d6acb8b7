"""Makes new machines with Vagrant, stops and continues them, and checks that they are ready."""

from __future__ import annotations

import itertools
import re
import shutil
import threading
from collections.abc import Sequence
from typing import Final

from .libvirt import VIRSH, last_line
from .settings import BOX_NAME, HOSTS, KEY, KNOWN_HOSTS, MANAGEMENT, PRIVATE, VAGRANT_MACHINES, Machine
from .steps import StepFailed, Steps

_STEPS: Final = {
    "Waiting for domain to get an IP address": "booting",
    "Waiting for machine to boot": "starting the SSH server",
    "Running provisioner: file": "receiving the store",
    "Running provisioner: shell": "installing the store",
}
"""The step that begins when Vagrant prints each of these messages."""
_SSH_OPTIONS: Final = (
    "UserKnownHostsFile /dev/null",
    "StrictHostKeyChecking no",
    "PasswordAuthentication no",
    f"IdentityFile {KEY}",
    "IdentitiesOnly yes",
    "LogLevel ERROR",
)
_SET_CLOCK_AND_PRINT_KEY: Final = """\
rtc=/sys/class/rtc/rtc0/since_epoch
read first <$rtc && now=$first || exit
while [ "$now" = "$first" ]; do read now <$rtc || exit; done
date -s "@$now.5" >/dev/null && cat /etc/ssh/ssh_host_ed25519_key.pub"""
"""The hardware clock shows whole seconds, so this waits for its next tick. QEMU has dropped the fraction of a
second when it set that clock, so half a second is added. Otherwise a machine could be up to two seconds
behind, and the harness refuses a host whose clock is that far off."""

_creating: Final = threading.Lock()
"""Machines are created one at a time, because the first Vagrant process makes what all of them share."""


def make_all(steps: Steps) -> None:
    """Each machine has a Vagrant process of its own, so that it can be restarted without the others."""
    steps.begin("unpacking the box")
    steps.run("vagrant", "--no-tty", "box", "add", "--name", BOX_NAME, steps.settings.box)
    steps.for_each_machine(_make)


def stop_all(steps: Steps) -> None:
    """Stops the machines, and writes their memory to files."""

    def stop(steps: Steps, machine: Machine) -> None:
        steps.begin("being saved")
        steps.run(*VIRSH, "managedsave", machine.domain)

    steps.for_each_machine(stop)


def continue_all(steps: Steps) -> None:
    """Continues stopped machines, and waits until they are ready."""

    def resume(steps: Steps, machine: Machine) -> None:
        steps.begin("continuing from the saved state")
        _new_console(machine)
        steps.run(*VIRSH, "start", machine.domain)
        _greet(steps, machine)

    steps.for_each_machine(resume)


def write_host_files(machines: Sequence[Machine]) -> None:
    """Writes an SSH configuration as `vagrant ssh-config` would, and the keys of the ready machines."""
    lines = []
    for machine in machines:
        options = (f"HostName {machine.address(MANAGEMENT)}", "User vagrant", "Port 22", *_SSH_OPTIONS)
        lines += [f"Host {machine.name}\n", *(f"  {option}\n" for option in options)]
    HOSTS.write_text("".join(lines))
    keys = [KNOWN_HOSTS.with_suffix(f".{machine.name}").read_text() for machine in machines]
    KNOWN_HOSTS.write_text("".join(keys))


def _make(steps: Steps, machine: Machine) -> None:
    try:
        _boot(steps, machine)
    except StepFailed as error:
        steps.progress.log(f"{error}; restarting it")
        _remove(steps, machine)
        steps.suffix = " for the second time"
        _boot(steps, machine)


def _boot(steps: Steps, machine: Machine) -> None:
    """Creates a machine, and waits until it is ready."""
    is_creating = False

    def follow(line: str) -> None:
        nonlocal is_creating
        for message, step in _STEPS.items():
            if message in line:
                steps.begin(step)
                if is_creating:
                    is_creating = False
                    _creating.release()

    def check_console() -> None:
        if panic := re.search("Kernel panic.*", machine.console.read_text(errors="replace")):
            raise steps.failure(panic[0].strip())

    steps.begin("waiting to be created")
    steps.acquire(_creating)
    is_creating = True
    try:
        steps.begin("being created")
        _new_console(machine)
        up = ("vagrant", "--no-tty", "up", "--no-destroy-on-error", machine.name)
        steps.run(*up, on_line=follow, check=check_console)
    except StepFailed as error:
        line = last_line(machine.console)
        raise StepFailed(f'{error}; its console ends with "{line}"' if line else str(error)) from None
    finally:
        if is_creating:
            _creating.release()
    _greet(steps, machine)


def _remove(steps: Steps, machine: Machine) -> None:
    """Removes as much of a machine as exists. Its disk goes too, because it may hold half-written files."""
    steps.begin("being removed, to be restarted")
    steps.attempt(*VIRSH, "destroy", machine.domain)
    steps.attempt(*VIRSH, "undefine", machine.domain)
    steps.attempt(*VIRSH, "vol-delete", "--pool", "default", f"{machine.domain}.img")
    shutil.rmtree(VAGRANT_MACHINES / "machines" / machine.name, ignore_errors=True)


def _greet(steps: Steps, machine: Machine) -> None:
    """Logs in as the harness will, notes the host key, and sets the clock, which stops while saved."""
    steps.begin("being contacted by SSH")
    options = [f"-o{option}" for option in (*_SSH_OPTIONS, "BatchMode yes", "ConnectTimeout 60")]
    address = machine.address(PRIVATE)
    lines = steps.retry("ssh", "-F", "/dev/null", *options, f"root@{address}", _SET_CLOCK_AND_PRINT_KEY)
    keys = [line.split()[1] for line in lines if line.startswith("ssh-ed25519 ")]
    if not keys:
        raise steps.failure("it has no host key")
    KNOWN_HOSTS.with_suffix(f".{machine.name}").write_text(f"{address} ssh-ed25519 {keys[0]}\n")
    steps.progress.show(machine, "ready")


def _new_console(machine: Machine) -> None:
    """Keeps earlier output under a numbered name, because libvirt empties the file at every start."""
    console = machine.console
    if console.exists() and console.stat().st_size:
        names = (console.with_suffix(f".{number}.log") for number in itertools.count(1))
        console.rename(next(name for name in names if not name.exists()))
    console.touch()
