"""The settings, addresses and paths of a lab."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Final

CHECKOUT: Final = Path(__file__).resolve().parents[1]
"""The folder with the Vagrantfile."""
BOX_NAME: Final = "stormcellar/debian12"

LAB: Final = Path("/run/stormcellar")
"""Vagrant's files and our own. Like all that follows, it is in the lab's own `/run`."""
VAGRANT_HOME: Final = LAB / "vagrant"
VAGRANT_MACHINES: Final = LAB / "machines"
KEY: Final = VAGRANT_HOME / "insecure_private_key"
HOSTS: Final = LAB / "hosts"
KNOWN_HOSTS: Final = LAB / "known_hosts"
LOGS: Final = Path("/run/stormcellar-logs")

MANAGEMENT: Final = "192.168.59"
"""The network over which Vagrant reaches the machines."""
PRIVATE: Final = "192.168.60"
"""The network of the nodes and the harness."""

PATIENCE_S: Final = 180
"""How long a step may take on an idle machine. The longest one needs about 20 seconds."""


class InvalidSetting(Exception):
    """An environment variable has a value that is not allowed."""


@dataclass(frozen=True)
class Machine:
    """A virtual machine, with the name and the addresses that the Vagrantfile gives it."""

    number: int

    @property
    def name(self) -> str:
        return f"n{self.number}"

    @property
    def domain(self) -> str:
        return f"stormcellar-{self.name}"

    @property
    def mac(self) -> str:
        return f"52:54:00:59:00:{self.number:02x}"

    @property
    def console(self) -> Path:
        return LOGS / f"{self.name}.console.log"

    def address(self, network: str) -> str:
        return f"{network}.{100 + self.number}"


@dataclass(frozen=True)
class Settings:
    box: Path
    machines: tuple[Machine, ...]
    memory_mib: int
    patience_s: int


def read_settings(box: Path) -> Settings:
    """Reads the environment. Raises `InvalidSetting`."""
    count = _number("STORMCELLAR_NODES", 3, 1, 99)
    return Settings(
        box,
        tuple(Machine(number) for number in range(1, count + 1)),
        _number("STORMCELLAR_MEMORY_MIB", 512, 256, 65536),
        _number("STORMCELLAR_PATIENCE_S", PATIENCE_S, 1, 86400),
    )


def _number(name: str, default: int, least: int, most: int) -> int:
    text = os.environ.get(name, str(default))
    if not (text.strip().isdecimal() and least <= int(text) <= most):
        raise InvalidSetting(f'{name} is "{text}", but must be a number from {least} to {most}')
    return int(text)
