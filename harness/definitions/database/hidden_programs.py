"""The programs of a description that the hosts of the cluster `netns` cannot see.

Those hosts search the user's `PATH`, but have their own `/run` and `/srv`. If the user's release of a server
lies there, they would start the next one in the `PATH`, and the verdict would be about the wrong release.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.running_database import early_commands

OWN_FOLDERS: Final = ("/run", "/srv")
_NAME: Final = re.compile(r"[\w.+/-]+")


def why_hidden(system: object, nodes: Sequence[str]) -> str:
    """Names the first such program, with the remedy. The text is empty if there is none."""
    for name in _possible_programs(system, nodes) if isinstance(system, Database) else ():
        if "/" in name or (found := shutil.which(name)) is None:
            continue
        for folder in OWN_FOLDERS:
            if Path(found).is_relative_to(folder) or Path(found).resolve().is_relative_to(folder):
                return (
                    f"your PATH leads to {found}, which the hosts of the cluster netns cannot see, because "
                    f"each has its own {folder}; move it to a folder such as /opt, or use --cluster local"
                )
    return ""


def _possible_programs(database: Database, nodes: Sequence[str]) -> Iterator[str]:
    """Any word may name a program, because a command can start one through `env`, a shell or the like."""
    yield from database.programs
    for commands in early_commands(database, nodes):
        for command in commands.values():
            yield from _NAME.findall(command if isinstance(command, str) else " ".join(map(str, command)))
