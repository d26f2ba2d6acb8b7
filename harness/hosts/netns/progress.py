"""Reads the file in which `vagrant/starter/` reports what each virtual machine is doing."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import msgspec
from msgspec import Struct


class MachineProgress(Struct, frozen=True):
    """`steps` has the current step of each machine, such as "booting". `failure` is empty unless the start
    has failed, and then names the machine, the step and the error."""

    steps: Mapping[str, str] = {}
    failure: str = ""


def read_progress(logs: Path) -> MachineProgress:
    """Returns an empty report until the first one is written."""
    try:
        return msgspec.json.decode((logs / "progress.json").read_bytes(), type=MachineProgress)
    except (OSError, msgspec.MsgspecError):
        return MachineProgress()
