"""The description from which a simulated process is started."""

from typing import Any, NamedTuple

CLIENTS = "clients"
"""Stands in place of a command line, and means the process that runs all clients."""
STAND_IN = ["-P", "-m", "stormcellar.harness.simulator.native.stand_in"]
"""The first arguments of a process that stands in for a child that is not in Python."""


class Order(NamedTuple):
    argv: list[str] | str
    """The arguments of the interpreter, the command line of a real server, or `CLIENTS`."""
    env: dict[str, str]
    cwd: str
    log: str
    address: str
    """The address of its host."""
    hosts: dict[str, str]
    """The addresses of all hosts by name."""
    boot: int
    """The virtual time at which the host's monotonic clock was zero."""
    home: str
    """The node's directory."""
    kept: str
    """The directory for synced data; empty if the run has no power failures."""
    isolation: str
    """The rules of `programs/isolation.py`."""
    lag_ms: float
    """The most by which the process wakes up late."""
    inherited: tuple[Any, ...] | None = None
    """The fields of an `Inheritance`, if another program has started this one."""

    # The host sets these anew for each process.
    pid: int = 0
    seed: int = 0
    priorities: int = 0
    """The seed of the threads' priorities; 0 makes them equal."""
    lingering: tuple[tuple[int, int], ...] = ()
    """The ports in the state TIME_WAIT, each with the time at which that ends."""
    disk: tuple[bool, float] = (False, 1.0)
    """The fields of the event `Disk`."""

    reports_syncs: bool = False
    """Whether a fault may be injected at a sync. That costs two turns for each."""
    reports_files: bool = False
    """Whether the uses of files below `{data}` are steps. That costs a turn for each."""


class Inheritance(NamedTuple):
    """What a program keeps across an `exec`."""

    simulated: dict[int, list[Any]]
    """The simulated files by descriptor, as `inside/replicas.py` exports them."""
    real: list[int]
    """The numbers for the real descriptors that come with the order."""
    next_fd: int
    ignored: list[int]
    """The signals that are ignored."""
    umask: int
    relatives: tuple[int, dict[int, int | None]]
    """The parent's id, and the exit status of each child by its id."""
