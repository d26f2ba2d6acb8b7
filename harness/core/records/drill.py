"""What a drill was asked to play, in `drill.json` of its run directory.

A drill is an ordinary run of a chain, and this file only gives its situations their names. It is apart from
the plan, because the plans that shrinking derives from it have other situations.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Struct

from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.core.records.run_dir import RunDir

SWITCHOVER: Final = "switchover"
"""The incident that has only happened if another node leads afterwards."""


class Playable(Struct, frozen=True):
    """An incident, with a sentence `about` it, and its text for `--situation`."""

    name: str
    about: str
    situation: str


class Unplayable(Struct, frozen=True):
    name: str
    reason: str


class Drill(Struct, frozen=True):
    """The `incidents` are the situations of the plan's chain, in their order. Unless it `aims_at_leader`,
    each of them hits a random node. `command` repeats the drill, and has no secrets."""

    incidents: tuple[Playable, ...]
    left_out: tuple[Unplayable, ...] = ()
    aims_at_leader: bool = True
    command: str = ""


def write_drill(run_dir: RunDir, drill: Drill) -> None:
    """Raises `ArtifactsError`."""
    write_atomically(run_dir.drill, msgspec.json.format(msgspec.json.encode(drill), indent=2) + b"\n")


def read_drill(run_dir: RunDir) -> Drill | None:
    """None for any other run. Raises `PlanError` if the file is damaged."""
    try:
        return msgspec.json.decode(run_dir.drill.read_bytes(), type=Drill)
    except FileNotFoundError:
        return None
    except (OSError, ValueError, RecursionError) as error:
        raise PlanError(
            f"{run_dir.drill} cannot be read: {error}; without that file, the drill is an ordinary run"
        ) from None
