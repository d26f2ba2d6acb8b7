"""The part of the user's environment that a node's programs inherit.

Variables such as `ETCD_CONFIG_FILE`, `PGDATA` or `MYSQL_HOME` override the settings of a description, and
could lead a run to the user's real data or servers. So the programs that a bundled description starts only
inherit what is known to be harmless. If users have written the commands, only they know what these need, and
the programs inherit everything.
"""

from __future__ import annotations

import os
import re
from typing import Final

BUNDLED: Final = "stormcellar.systems."
HARMLESS: Final = "|".join(
    [
        *("PATH", "HOME", "USER", "LOGNAME", "TMPDIR", "TZ", "LANG", "LC_.*"),
        *("STORMCELLAR_.*", "PYTHON.*", "JAVA_HOME", "CONDA_PREFIX", "LD_.*", "DYLD_.*"),
        *("GOMAXPROCS", "GOGC", "GOTRACEBACK", "GORACE", "RUST_BACKTRACE", "MALLOC_.*"),
        *(".*SAN_OPTIONS", ".*SAN_SYMBOLIZER_PATH", "GOCOVERDIR", "LLVM_PROFILE_FILE", "COVERAGE_.*"),
    ]
)
"""A regular expression for the variables that find a program and its libraries, or that help to debug it."""


def has_bundled_commands(system: object) -> bool:
    """A subclass that only changes the client or the settings still starts our commands."""
    commands = getattr(system, "commands", None)
    return str(getattr(commands, "__module__", "")).startswith(BUNDLED)


def harmless_variables() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if re.fullmatch(HARMLESS, name)}


def inherited_by(system: object) -> dict[str, str]:
    return harmless_variables() if has_bundled_commands(system) else dict(os.environ)
