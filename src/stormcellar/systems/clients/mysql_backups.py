"""Saves databases with `mysqldump` or `mariadb-dump`, and restores them."""

import os
import shutil
import subprocess
from collections.abc import Sequence
from contextlib import closing
from typing import Any, NamedTuple

from stormcellar.systems import MayDiffer, Namespace, Node, Refused
from stormcellar.systems.clients.mysql_schemas import Schemas

NOT_SAVED = {
    "invalid_views": MayDiffer(
        "a backup cannot have a view whose table is gone", ["backup-and-restore"], only="shrink"
    )
}
"""The entry for `may_differ`."""


class Programs(NamedTuple):
    """The programs that save and load a backup, and the options that only this `dump` knows."""

    dump: str
    load: str
    dump_options: Sequence[str] = ()


MARIADB = Programs("mariadb-dump", "mariadb")
MYSQL = Programs("mysqldump", "mysql", ["--set-gtid-purged=OFF"])
"""A restore with the original GTIDs would be skipped, because the server has already seen them."""


def back_up_and_restore(
    programs: Programs,
    node: Node,
    user: str,
    password: str,
    schemas: Schemas,
    namespaces: Sequence[Namespace],
) -> str:
    """Returns a text for the fault ledger. The next dumps lack whatever was not restored."""
    if not (shutil.which(programs.dump) and shutil.which(programs.load)):
        raise Refused(f"this machine lacks {programs.dump} or {programs.load}; add both to PATH")
    with closing(schemas):
        spaces = [space for space in namespaces if schemas.exists(space)]
        skipped = [
            f"--ignore-table={space}.{view}" for space in spaces for view in schemas.invalid_views(space)
        ]
    if not spaces:
        raise Refused("none of the databases exists")
    login = [
        "--no-defaults",
        "--protocol=tcp",
        f"--host={node.host}",
        f"--port={node.port}",
        f"--user={user}",
    ]
    options: Any = {"env": {**os.environ, "MYSQL_PWD": password}, "capture_output": True}
    contents = ["--single-transaction", "--routines", "--add-drop-database", *skipped, "--databases", *spaces]
    backup = subprocess.run([programs.dump, *login, *programs.dump_options, *contents], **options)
    if backup.returncode:
        raise Refused(backup.stderr.decode(errors="replace").strip())
    restore = subprocess.run([programs.load, *login, "--force"], input=backup.stdout, **options)
    errors = [line for line in restore.stderr.decode(errors="replace").splitlines() if "ERROR" in line]
    done = (
        f"{len(spaces)} databases were saved with {programs.dump}, dropped, and loaded with {programs.load}"
    )
    return f"{done}, which printed: {' '.join(errors):.1000}" if errors else done
