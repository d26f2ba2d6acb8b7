"""The units of systemd, as `systemctl show` describes them. The harness parses that output, too."""

from __future__ import annotations

import signal
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from stormcellar.harness.hosts.agent.linux import proc
from stormcellar.harness.hosts.agent.linux.proc import ProcessInfo

STOPPED_ALONG = ("RequiredBy", "BoundBy", "ConsistsOf", "PropagatesStopTo")
"""The properties with the units that systemd stops together with this one, but does not start again."""
STARTED_ALONG = ("Requires", "Wants", "BindsTo")
PROPERTIES = (
    *("Id", "LoadState", "ActiveState", "SubState", "MainPID", "ControlGroup", "ExecStart", "Restart", "Job"),
    *("ExecMainStartTimestampMonotonic", "ExecMainCode", "ExecMainStatus", *STOPPED_ALONG, *STARTED_ALONG),
)
_CLEAN_SIGNALS = (signal.SIGHUP, signal.SIGINT, signal.SIGTERM, signal.SIGPIPE)
_EXITED = "1"
_KILLED = ("2", "3")
"""The values of `ExecMainCode`, which are those of waitid(2)."""


class Unit(NamedTuple):
    """`state` and `phase` are its `ActiveState` and `SubState`. `started_s` is the last start of its main
    process on the monotonic clock, and `status` is that of its exit, as in `subprocess`. `restart` is
    its setting `Restart=`. Of its `dependents`, systemd also stops the `bound` ones when it fails. It
    `needs` the units that systemd starts together with it."""

    name: str
    exists: bool
    state: str
    phase: str
    pid: int
    cgroup: str
    command: str
    started_s: float
    status: int | None
    dependents: Sequence[str]
    restart: str
    has_job: bool
    bound: Sequence[str] = ()
    needs: Sequence[str] = ()

    @property
    def will_restart(self) -> bool:
        """Whether systemd brings it back by itself, if it has no main process now."""
        if self.state == "deactivating":  # it is still cleaning up after an exit, or has been told to stop
            return not self.has_job and self.restart in restarting_policies(self.status)
        return self.state == "activating" or (self.state == "inactive" and self.has_job)

    @property
    def is_wanted(self) -> bool:
        """Whether it runs or is starting, and nobody has asked for its stop."""
        return self.state == "activating" or (self.state in ("active", "reloading") and not self.has_job)

    def contains(self, cgroups: str) -> bool:
        """Whether the process with this text in /proc/PID/cgroup is one of its own."""
        paths = [line.split(":", 2)[-1] + "/" for line in cgroups.split()]
        return bool(self.cgroup) and any(path.startswith(self.cgroup + "/") for path in paths)


def show_command(names: Sequence[str]) -> list[str]:
    return ["systemctl", "show", f"--property={','.join(PROPERTIES)}", "--", *names]


def parse(output: str) -> list[Unit]:
    """Reads the output of `show_command`, which has the units in the order of their names."""
    blocks = [block for block in output.split("\n\n") if block.strip()]
    return [_unit(dict(line.partition("=")[::2] for line in block.splitlines())) for block in blocks]


def _unit(shown: dict[str, str]) -> Unit:
    code, number = shown.get("ExecMainCode"), int(shown.get("ExecMainStatus", 0))
    statuses = {_EXITED: number, **dict.fromkeys(_KILLED, -number)}
    return Unit(
        name=shown["Id"],
        exists=shown["LoadState"] == "loaded",
        state=shown["ActiveState"],
        phase=shown["SubState"],
        pid=int(shown.get("MainPID", 0)),
        cgroup=shown.get("ControlGroup", ""),
        command=shown.get("ExecStart", "").partition("path=")[2].partition(" ;")[0],
        started_s=int(shown.get("ExecMainStartTimestampMonotonic", 0)) / 1e6,
        status=statuses.get(code or ""),
        dependents=[name for kind in STOPPED_ALONG for name in shown.get(kind, "").split()],
        restart=shown.get("Restart", "no"),
        has_job=bool(shown.get("Job")),
        bound=shown.get("BoundBy", "").split(),
        needs=[name for kind in STARTED_ALONG for name in shown.get(kind, "").split()],
    )


def restarting_policies(status: int | None) -> Sequence[str]:
    """The values of `Restart=` that restart a service after this exit, as in systemd.service(5)."""
    if status is None or status == 0 or -status in _CLEAN_SIGNALS:
        return ("always", "on-success")
    return ("always", "on-failure") if status > 0 else ("always", "on-failure", "on-abnormal", "on-abort")


def processes_of(units: Sequence[Unit]) -> list[ProcessInfo]:
    found = []
    for pid, process in proc.running_processes().items():
        with suppress(OSError):
            cgroups = Path(f"/proc/{pid}/cgroup").read_text()
            if any(unit.contains(cgroups) for unit in units):
                found.append(process)
    return found
