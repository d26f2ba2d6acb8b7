"""The command `kv salvage`: a dump of what stopped nodes hold, and a report of what it may lack."""

from __future__ import annotations

import argparse
import random
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack, closing
from itertools import combinations, islice
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from stormcellar.errors import InvalidInput
from stormcellar.store.cli.arguments import Subparsers
from stormcellar.store.cli.backup import buckets_with, parts_of
from stormcellar.store.cli.commands import Parser, command
from stormcellar.store.cli.dump_file import entry_line, first_line, last_line
from stormcellar.store.cli.output import EXIT_FAILED, print_error, write
from stormcellar.store.cli.progress import Progress
from stormcellar.store.cli.reports import keys_text
from stormcellar.store.client.operations import LEVEL
from stormcellar.store.config import NodeConfig, load
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import Layout, Record
from stormcellar.store.core.node import Node
from stormcellar.store.core.ownership.layout import Placement, first_layout
from stormcellar.store.core.pages import pages
from stormcellar.store.core.repair.salvage import Coverage, Salvage, Survivor

if TYPE_CHECKING:
    from stormcellar.store.persistence.stopped import StoppedStorage

EXIT_DISK: Final = 74
PAGE_LINES: Final = 1_000
NAMED_MAX: Final = 10
"""The most keys that a warning names."""
HELP: Final = """\
Use this if too few nodes are left to run 'kv dump'. It changes nothing in the directories, and says on
standard error which writes may be missing. Name every node that you still have, because each may have writes
that the others lack:

  kv salvage n1.toml n3.toml > rest.jsonl
  kv load rest.jsonl --buckets                into a new cluster

The exit status is 1 if some records were damaged. The dump then has the others, and can be loaded.
"""


class Stopped(NamedTuple):
    """A directory, as the operator has named it, and the state in which its node would start."""

    path: Path
    storage: StoppedStorage
    node: Node


class _Readable:
    """The records of `storage`, in which a damaged one is noted, and counts as absent."""

    def __init__(self, storage: StoppedStorage) -> None:
        self._storage = storage

    def get(self, key: str) -> Record | None:
        try:
            return self._storage.get(key)
        except DamagedRecord as damage:
            self._storage.damage[str(damage)] = None
            return None

    def scan(self, prefix: str, after: str, limit: int) -> list[str]:
        return list(islice((key for key in self._storage.keys(prefix) if key > after), limit))

    def rows(self, keys: Sequence[str]) -> list[bytes | None]:
        return self._storage.rows(keys)


def salvage(args: argparse.Namespace) -> int:
    from stormcellar.store.persistence.stopped import StoppedStorage  # `--help` needs no engine
    from stormcellar.store.persistence.storage import NotOwned, StorageError

    configs = {path: load(path) for path in args.nodes if path.is_file()}
    paths = [(configs[path].data if path in configs else path).resolve() for path in args.nodes]
    try:
        with ExitStack() as stack:
            storages = {
                path: stack.enter_context(closing(StoppedStorage(path))) for path in dict.fromkeys(paths)
            }
            first = _first_layout(configs.values(), storages)
            stopped = [_stopped(path, storage, first) for path, storage in storages.items()]
            return _dump(stopped, args.prefix)
    except NotOwned as error:
        raise InvalidInput(str(error)) from None
    except StorageError as error:
        return print_error(str(error), EXIT_DISK)


def _first_layout(configs: Collection[NodeConfig], storages: dict[Path, StoppedStorage]) -> Layout | None:
    """Nodes only store the later layouts. Also checks that everything is of one cluster."""
    clusters = {storage.owner.cluster for storage in storages.values()} | {
        config.cluster for config in configs
    }
    if len(clusters) > 1:
        raise InvalidInput(f"these nodes belong to different clusters: {', '.join(sorted(clusters))}")
    for config in configs:
        if not config.join:
            return first_layout(config.nodes, config.replication, config.vnodes, config.layout_buckets())
    return None


def _stopped(path: Path, storage: StoppedStorage, first: Layout | None) -> Stopped:
    """The node never takes a step, so it writes nothing."""
    name = storage.owner.node
    if first is not None and name not in Placement(first).names:
        first = None
    return Stopped(path, storage, Node(name, first, 0, _Readable(storage), random.Random(0)))


def _newest_layout(stopped: Sequence[Stopped]) -> Placement:
    place = max([each.node.placement for each in stopped], key=lambda place: place.epoch)
    if not place.epoch:
        raise InvalidInput(
            "the owners and buckets of this cluster are only in its configuration, so name the configuration "
            "file of one of its first nodes instead of that node's directory"
        )
    for each in stopped:
        if each.node.epoch == place.epoch and each.node.placement.digest != place.digest:
            raise InvalidInput(f"{each.path} has other owners than the rest, so it is of another cluster")
    return place


def _check_ids(stopped: Sequence[Stopped]) -> None:
    """A restored cluster has the name of the lost one, and may have the same layout."""
    for one, other in combinations(stopped, 2):
        ours, theirs = one.node.identity, other.node.identity
        if ours.cluster_id and theirs.cluster_id:
            is_foreign = ours.cluster_id != theirs.cluster_id
        else:
            is_foreign = bool(ours.kin and theirs.kin) and set(ours.kin).isdisjoint(theirs.kin)
        if is_foreign:
            raise InvalidInput(
                f"{one.path} and {other.path} belong to different clusters; salvage each by itself"
            )


def _is_owner(node: Node, place: Placement) -> bool:
    """An older copy of a directory does not count. The first layout names no instances."""
    if node.is_older_copy:
        return False
    return node.serves() if place.epoch == 1 else node.instance_id in place.instance_ids(node.name)


def _dump(stopped: Sequence[Stopped], prefix: str) -> int:
    _check_ids(stopped)
    place = _newest_layout(stopped)
    survivors = [Survivor(node.name, storage, _is_owner(node, place)) for _, storage, node in stopped]
    salvaged = Salvage(survivors, place, time.time_ns() // 1_000_000)
    buckets = buckets_with(place.layout.next_buckets or place.layout.buckets, prefix)
    if status := write(first_line(buckets, max([each.node.revision_bound for each in stopped]))):
        return status
    keys = size = 0
    with closing(Progress("salvaging")) as progress:
        for part in parts_of(prefix, buckets):
            items = salvaged.items(part.prefix, part.level == LEVEL)
            lines = (entry_line(key, part.level, content) for key, content in items if part.has(key))
            for page in pages(lines, len, PAGE_LINES):
                if status := write(b"".join(page)):
                    return status
                keys, size = keys + len(page), size + sum(map(len, page))
                progress.report(None, keys_text(keys, size))
    if status := write(last_line(keys)):
        return status
    damage = list(_damage(stopped, salvaged))
    names = ", ".join(sorted({each.node.name for each in stopped}))
    missing = [*_missing(salvaged, place, bool(damage)), *_unread(stopped), *damage]
    for sentence in [f"salvaged {keys_text(keys, size)} from {names}", *missing]:
        print_error(sentence)
    return EXIT_FAILED if damage else 0


def _missing(salvaged: Salvage, place: Placement, is_damaged: bool) -> Iterator[str]:
    """Says which writes the dump may lack."""
    gaps, absent = salvaged.gaps(), ", ".join(salvaged.absent_owners)
    if gaps:
        yield f"writes may be missing, because the data of {absent} are not among these"
        for gap in gaps:
            yield from _gap(gap, len(place.counts()) > 1)
        yield "so a transaction or a stream may be incomplete, too"
    else:
        if not is_damaged:
            yield "the dump has every write that a majority confirmed, unless a directory is an older copy"
        if absent:
            yield f"a write at a lower level than quorum is missing if it only reached {absent}"
    if salvaged.in_doubt:
        keys = _named(salvaged.in_doubt)
        yield f"these keys have their value from before a transaction that may have committed: {keys}"


def _gap(gap: Coverage, names_replicas: bool) -> Iterator[str]:
    keys = f"the keys with a replication of {gap.replicas}" if names_replicas else "the keys"
    if gap.absent:
        yield f"{_share(gap.absent)} of {keys} have no owner among these nodes, and are missing or outdated"
    if gap.partial:
        yield (
            f"{_share(gap.partial)} of {keys} lack any write that these nodes missed, because they were "
            "down, cut off, full or a moment behind; such a key is missing, has an older value, or is back "
            "although it was deleted"
        )


def _share(share: float) -> str:
    return "all" if share > 1 - 1e-9 else f"about {min(max(share, 0.01), 0.99):.0%}"


def _unread(stopped: Sequence[Stopped]) -> Iterator[str]:
    named = {each.path for each in stopped}
    for each in stopped:
        for quarantine in each.storage.quarantines():
            if quarantine.resolve() not in named:
                yield f"{quarantine} has earlier records of {each.node.name}; name it too, to include them"


def _damage(stopped: Sequence[Stopped], salvaged: Salvage) -> Iterator[str]:
    for path, storage, _ in stopped:
        for damage in storage.damage:
            yield f"{path} is damaged, so further writes may be missing: {damage}"
    if salvaged.damaged:
        yield f"these keys have a damaged copy, and may be missing or outdated: {_named(salvaged.damaged)}"


def _named(keys: Collection[str]) -> str:
    text = ", ".join([repr(key) for key in islice(keys, NAMED_MAX)])
    return text if len(keys) <= NAMED_MAX else f"{text}, and {len(keys) - NAMED_MAX:,} more"


def add_commands(commands: Subparsers[Parser], epilog: str) -> None:
    add = command(commands, "salvage", HELP, at_once=salvage).add_argument
    add(
        "nodes",
        metavar="NODE",
        nargs="+",
        type=Path,
        help="a node's configuration file, or its data directory",
    )
    add("--prefix", default="", help="only the keys that begin with this")
