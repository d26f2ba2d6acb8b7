"""The command `kv restore`: makes copies of data directories a cluster of their own."""

from __future__ import annotations

import argparse
import os
import re
import secrets
import stat
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Final

from stormcellar.errors import InvalidInput
from stormcellar.store.cli.arguments import Subparsers, add_json, parsed
from stormcellar.store.cli.commands import Parser, command
from stormcellar.store.cli.output import Output, print_error
from stormcellar.store.config import NodeConfig, load
from stormcellar.store.core.identity.restoring import has_run_as, restored
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.other_cluster import id_text
from stormcellar.store.persistence.files import RECORDS

EXIT_DISK: Final = 74
ID_BITS: Final = 62
HELP: Final = """\
Run this on the copies of all data directories before you start their nodes. It gives them a new cluster id,
so that they and the original nodes refuse each other. It also removes the stored addresses, and raises the
revisions to this machine's time, so that fencing tokens keep growing. The keys stay as they are.
Run it as the owner of the files or as root, in which case they keep their owner.

  kv restore n1.toml n2.toml n3.toml          if all copies are on this machine
  kv restore n1.toml                          otherwise on the first machine; prints the new id
  kv restore n2.toml --id 1f0c5e7a9b3d2468    on each of the others

Check that 'data' in each file names the copy, because the original would leave its cluster.
"""


def restore(args: argparse.Namespace) -> int:
    """Opens all directories before it changes any."""
    from stormcellar.store.persistence.storage import (  # `--help` needs no engine
        NotOwned,
        RocksStorage,
        StorageError,
    )

    configs = _configs(args.nodes)
    cluster_id = args.id or secrets.randbits(ID_BITS) | 1
    os.umask(0o077)  # the storage engine makes files readable by all otherwise
    try:
        with ExitStack() as stack:
            changes = []
            for config in configs:
                stack.enter_context(_keeping_owner(config.data))
                storage = stack.enter_context(closing(RocksStorage(config.data, config.cluster, config.name)))
                if has_run_as(storage, cluster_id):
                    raise InvalidInput(
                        f"{config.data} has already run in the cluster {id_text(cluster_id)}; leave out --id "
                        "on the first machine, to get a new one"
                    )
                changes.append((storage, restored(storage, cluster_id, time.time_ns() // 1_000)))
            for storage, batch in changes:
                storage.commit(batch)
    except NotOwned as error:
        raise InvalidInput(str(error)) from None
    except (StorageError, DamagedRecord) as error:
        return print_error(f"{error}; 'kv salvage' can read a damaged directory", EXIT_DISK)
    names = [config.name for config in configs]
    text = (
        f"restored {', '.join(names)} as the new cluster {id_text(cluster_id)}\n"
        f"For any other node of this cluster, run: kv restore FILE --id {id_text(cluster_id)}\n"
    )
    return Output(args.json).answer({"cluster_id": id_text(cluster_id), "nodes": names}, text)


@contextmanager
def _keeping_owner(data: Path) -> Iterator[None]:
    """Gives the files that the block creates in `data` to the owner of its records, because the node could
    not open them otherwise. That is also needed after a failure, because merely opening creates files."""
    owner = (data / RECORDS).stat()
    if os.name != "posix" or os.geteuid() == owner.st_uid:
        yield
        return
    if os.geteuid() != 0:
        raise InvalidInput(f"{data} belongs to user {owner.st_uid}; run this command as that user or as root")
    before = {name for name, _ in _files_of_root(data / RECORDS)}
    try:
        yield
    finally:
        for name, folder in _files_of_root(data / RECORDS):
            if name not in before:
                os.chown(name, owner.st_uid, owner.st_gid, dir_fd=folder, follow_symlinks=False)


def _files_of_root(records: Path) -> Iterator[tuple[str, int]]:
    """Each name with the descriptor of its folder. Links are left out, because they may lead to any file."""
    for _, _, names, folder in os.fwalk(records.resolve()):
        for name in names:
            found = os.stat(name, dir_fd=folder, follow_symlinks=False)
            if found.st_uid == 0 and stat.S_ISREG(found.st_mode) and found.st_nlink == 1:
                yield name, folder


def _configs(paths: list[Path]) -> list[NodeConfig]:
    """Raises `InvalidInput`."""
    configs = [load(path) for path in dict.fromkeys(paths)]
    if len(clusters := sorted({config.cluster for config in configs})) > 1:
        raise InvalidInput(f"these nodes belong to different clusters: {', '.join(clusters)}")
    for config in configs:
        if not (config.data / RECORDS / "CURRENT").is_file():
            raise InvalidInput(
                f"{config.data} is not a data directory; put the copy for {config.name} there first"
            )
    return configs


def _parse_id(text: str) -> int:
    if not re.fullmatch("[0-9a-f]{16}", text) or not 0 < int(text, 16) < 1 << ID_BITS:
        raise ValueError(f"{text!r} is not an id that 'kv restore' has printed")
    return int(text, 16)


def add_commands(commands: Subparsers[Parser], epilog: str) -> None:
    parser = command(commands, "restore", HELP, at_once=restore)
    parser.add_argument("nodes", metavar="FILE", nargs="+", type=Path, help="a node's configuration")
    parser.add_argument(
        "--id", type=parsed(_parse_id), help="the id that this command has printed for the first node"
    )
    add_json(parser)
