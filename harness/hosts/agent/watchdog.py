"""Has systemd undo the faults of an agent that is killed together with its guard.

The watchdog is a transient service that waits for the agent's lock. The kernel releases that lock when the
agent's last process exits, and the watchdog then undoes whatever is left in the undo log. If the watchdog is
killed as well, systemd starts it again.
"""

from __future__ import annotations

import secrets
import sys
from pathlib import Path

from stormcellar.harness.hosts.agent import command
from stormcellar.harness.hosts.agent.context import HostError
from stormcellar.harness.hosts.agent.deadline import wait_until

MODE = "outlive"
UNIT = "stormcellar-undo"
PROPERTIES = (
    "Description=Undoes the faults of Stormcellar if its agent is killed",
    "Restart=on-failure",
    "RestartForceExitStatus=SIGHUP SIGINT SIGTERM SIGPIPE",
    "RestartSec=1",
    "StartLimitIntervalSec=0",
)
READY = "watchdog"
"""The file into which a watchdog writes its name when it runs."""
START_LIMIT_S = 15.0


def start(state_dir: Path) -> None:
    """Returns when the watchdog runs. Raises `HostError`."""
    name, ready = f"{UNIT}-{secrets.token_hex(4)}", state_dir / READY
    options = [f"--property={setting}" for setting in PROPERTIES]
    program = [sys.executable, sys.argv[0], MODE, str(state_dir), name]
    command.run(["systemd-run", "--quiet", "--collect", f"--unit={name}", *options, "--", *program])
    if not wait_until(lambda: ready.exists() and ready.read_text() == name, START_LIMIT_S, 0.02):
        command.attempt(["systemctl", "stop", "--no-block", name])
        raise HostError(f"the service that would undo the faults did not start: see journalctl -u {name}")


def report_start(state_dir: Path, name: str) -> None:
    (state_dir / READY).write_text(name)
