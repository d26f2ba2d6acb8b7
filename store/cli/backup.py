"""The commands `kv dump` and `kv load`: all keys of a cluster as text, and back."""

from __future__ import annotations

import argparse
import time
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import trio
from msgspec.structs import astuple

from stormcellar import interrupt
from stormcellar.store.cli.arguments import Subparsers, add_cluster_options
from stormcellar.store.cli.commands import Parser, command
from stormcellar.store.cli.dump_file import DumpedKey, DumpError, DumpFile, entry_line, first_line, last_line
from stormcellar.store.cli.given_value import STDIN
from stormcellar.store.cli.long_actions import POLL_S, owners_statuses
from stormcellar.store.cli.output import EXIT_FAILED, Output, print_error, write
from stormcellar.store.cli.progress import Progress
from stormcellar.store.cli.reports import amount_of, keys_text
from stormcellar.store.cli.restore import OUTCOMES, RETRY_S, Restorer
from stormcellar.store.cli.session import CommandSession, failure, run
from stormcellar.store.client.connection import loading
from stormcellar.store.client.errors import NotServed, StoreError, is_temporary
from stormcellar.store.client.jsonform import Json, failure_json
from stormcellar.store.client.loops import in_background
from stormcellar.store.client.operations import LEVEL, MERGED, TIMEOUT_S, Operations
from stormcellar.store.client.pool import Cluster
from stormcellar.store.client.read_models import RESTORED
from stormcellar.store.core.data.streams import NAME_KEPT
from stormcellar.store.core.messages import RESERVED, Bucket, ReadResponse
from stormcellar.store.core.ownership.layout import Placement, fewest_replicas, without_mark

SIDE_BY_SIDE: Final = 8_000
BATCH_BYTES: Final = 8 << 20
"""The most keys that are read from a dump at a time, and the size at which such a batch ends."""
PATIENCE_S: Final = 30.0
"""The default time to try a request again while nodes restart."""
ADMIN_S: Final = 600.0
UNKNOWN_ACTION: Final = "action 'revisions' is not one of"
"""The response of earlier releases."""


class Part(NamedTuple):
    """One scan of a dump. Keys that begin with one of `without` are left to a later one."""

    prefix: str
    level: str
    without: tuple[str, ...] = ()

    def has(self, key: str) -> bool:
        """Each load marks the read models again, so their marks are left out."""
        return not (key.startswith(self.without) or key.endswith(RESTORED))


class Waiting(NamedTuple):
    """Why a cluster still awaits a load after this one."""

    reason: str
    is_wanted: bool = False


async def dump(session: CommandSession) -> int:
    args, store = session.args, session.store
    found = await store.locate(args.timeout)
    buckets = buckets_with(found.layout.buckets, args.prefix)
    if stopped := write(first_line(buckets, found.revision_bound)):
        return stopped
    # A bucket with few replicas must not hold up the other keys.
    small = [bucket for bucket in buckets if bucket.n < fewest_replicas(found.layout)]
    unread = {} if "/" in args.prefix else await _unreadable(store, small, args.timeout)
    readable = [bucket for bucket in buckets if bucket.name not in unread]
    keys = size = expected_keys = 0

    async def estimate() -> None:
        """Nodes do not count their keys by prefix."""
        nonlocal expected_keys
        while not (expected_keys or args.prefix):
            await trio.sleep(POLL_S)
            with suppress(StoreError):
                expected_keys = await _estimated_keys(store)

    with closing(Progress("dumping")) as progress:
        async with in_background(estimate):
            async for level, items in dumped(store, args.prefix, readable, args.timeout, list(unread)):
                lines = b"".join([entry_line(key, level, held) for key, held in items])
                if stopped := write(lines):
                    return stopped
                keys += len(items)
                size += len(lines)
                progress.report(keys / expected_keys if expected_keys else None, keys_text(keys, size))
    if args.prefix and not keys:
        print_error(f"no key begins with {args.prefix!r}; to save all keys in a file, use: kv dump > FILE")
    for name, error in unread.items():
        print_error(f"the dump lacks the bucket {name!r}, which has too few replicas left: {error}")
    if unread:
        return EXIT_FAILED  # without the last line, a load knows that keys are missing
    return write(last_line(keys))


async def _unreadable(store: Operations, buckets: list[Bucket], timeout_s: float) -> dict[str, NotServed]:
    """Those of the `buckets` whose keys cannot be listed now, each with the reason."""
    reasons = {}
    for bucket in buckets:
        try:
            await store.scan_page(f"{bucket.name}/", limit=1, timeout_s=timeout_s)
        except NotServed as error:
            reasons[bucket.name] = error
    return reasons


async def _estimated_keys(store: Cluster) -> int:
    """The cluster's keys, if all owners hold as many as those that have counted theirs; 0 if none has."""
    estimates = []
    for status in await owners_statuses(store):
        if (amount := amount_of(status)) and status["node"] in status.get("owners", ()):
            estimates.append(amount[0] * max(1, len(status["owners"]) / status["replication"]))
    return round(sum(estimates) / len(estimates)) if estimates else 0


async def buckets_of(store: Operations, prefix: str, timeout_s: float) -> list[Bucket]:
    return buckets_with((await store.locate(timeout_s)).layout.buckets, prefix)


def buckets_with(buckets: Iterable[Bucket], prefix: str) -> list[Bucket]:
    """The buckets that may have keys with `prefix`."""
    return [
        bucket
        for bucket in without_mark(buckets)
        if not bucket.name.startswith(RESERVED)  # earlier releases allowed such names, but no such keys
        and (f"{bucket.name}/".startswith(prefix) or prefix.startswith(f"{bucket.name}/"))
    ]


def parts_of(prefix: str, buckets: list[Bucket]) -> list[Part]:
    """The scans of a dump, in order.

    Linearizable and other data of a key have a line each, as they are separate. Streams come after the
    other keys, so that no follower's position is beyond the end of its stream. Their chunks come last: an
    event that moves to one meanwhile is then there twice, and not missing."""
    streams = tuple([f"{bucket.name}/" for bucket in buckets if bucket.conflict == "stream"])
    chunks = tuple([f"{bucket}{RESERVED}" for bucket in streams])
    return [
        Part(prefix, LEVEL, without=streams),
        Part(prefix, MERGED),
        *[Part(max(bucket, prefix, key=len), LEVEL, without=chunks) for bucket in streams],
        *[Part(f"{bucket}{RESERVED}{prefix[len(bucket) :][:NAME_KEPT]}", LEVEL) for bucket in streams],
    ]


async def dumped(
    store: Operations, prefix: str, buckets: list[Bucket], timeout_s: float, without: Sequence[str] = ()
) -> AsyncIterator[tuple[str, list[tuple[str, ReadResponse]]]]:
    """The pages of a dump, each with its level. `without` names buckets that are left out."""
    left_out = tuple([f"{name}/" for name in without])  # an earlier release sends their keys anyway
    for part in parts_of(prefix, buckets):
        async for page in store.scan_pages(part.prefix, part.level, timeout_s, without=without):
            if not page.has_expiry:
                text = "a node of an earlier release does not report when values expire; name an updated one"
                raise NotServed("unavailable", text)
            yield (
                part.level,
                [item for item in page.items if part.has(item[0]) and not item[0].startswith(left_out)],
            )


# Loading -------------------------------------------------------------------------------------------------


def load_given(args: argparse.Namespace) -> int:
    """Reads a whole file before the first key is written, so that a damaged one changes nothing."""
    if args.file != STDIN and Path(args.file).is_file():
        with closing(DumpFile(args.file)) as checked, closing(Progress("checking the file")) as progress:
            for _ in _batches(checked, progress):
                pass
    with closing(DumpFile(args.file)) as args.dump:
        return run(load, args)


async def load(session: CommandSession) -> int:
    args, store, output = session.args, session.store, session.output
    loading.set(True)
    found = await store.locate(args.timeout)
    awaits_load = Placement(found.layout).awaits_load
    if args.serve == "never" and not awaits_load:
        text = "--serve never needs a cluster with await_load = true, and this one serves its clients already"
        return output.fail(text, "bad-request", True)
    store.routing.located(found)
    kinds = {bucket.name: bucket.conflict for bucket in found.layout.buckets}
    missing = [
        Bucket(bucket.name, max(bucket.n, fewest_replicas(found.layout)), bucket.conflict)
        for bucket in buckets_with(args.dump.buckets, "")
        if kinds.get(bucket.name) != bucket.conflict
    ]
    if missing and not args.buckets:
        commands = "; ".join(
            [f"kv bucket {name} --n {n} --conflict {kind}" for name, n, kind in map(astuple, missing)]
        )
        return output.fail(f"buckets are missing; use --buckets, or {commands}", "bad-request", True)
    for name, n, kind in map(astuple, missing):
        await store.admin("bucket", ADMIN_S, bucket=name, n=str(n), conflict=kind)
    if missing:
        store.routing.located(await store.locate(args.timeout))
    warning = await _raise_revisions(store, args.dump.revision_bound(), args.timeout)
    streams = [bucket.name for bucket in args.dump.buckets if bucket.conflict == "stream"]
    restorer = Restorer(store, args.existing == "overwrite", args.timeout, streams, partial(_replicas, store))
    damage = ""
    try:
        with closing(Progress("loading")) as progress:
            for batch in _batches(args.dump, progress):
                await restorer.restore_all(batch)
                if restorer.failed:
                    break
    except DumpError as error:
        damage = str(error)
    is_complete = not (damage or restorer.refused or restorer.failed)
    waiting = await _end_wait(store, args.serve, is_complete, args.timeout) if awaits_load else None
    return _report(output, restorer, damage, warning, waiting)


async def _end_wait(store: Operations, serve: str, is_complete: bool, patience_s: float) -> Waiting | None:
    """Lets a cluster that awaits a load serve its clients, or returns why it still waits."""
    if serve == "never":
        return Waiting("until a load without --serve never has finished", is_wanted=True)
    if serve == "complete" and not is_complete:
        return Waiting("because keys are missing; load the file again, or pass --serve always")
    deadline = store.loop.now() + patience_s
    while True:
        try:
            await store.admin("loaded", patience_s)
            return None
        except StoreError as error:
            if isinstance(error, NotServed) and error.code == "forbidden":
                return Waiting("because only an operator may end that; load the file again as an operator")
            if not is_temporary(error) or store.loop.now() >= deadline:
                return Waiting(f"because of this error: {error}; load the file again")
        await store.loop.sleep(RETRY_S)


def _replicas(store: Cluster, key: str) -> list[Operations]:
    """A client for each replica of the key whose address is known."""
    routing = store.routing
    names = routing.placement.replicas(key)[0] if routing.placement else ()
    return [store.at(routing.nodes[name]) for name in names if name in routing.nodes]


async def _raise_revisions(store: Operations, above: int, patience_s: float) -> str:
    """Returns a warning if the cluster refuses. The keys are loaded anyway, because on the day of a restore,
    data with low revisions are better than none."""
    refusal = await _refusal_of_raise(store, above, patience_s)
    if refusal is None:
        return ""
    risk = "so fencing tokens may be lower than before the dump"
    if UNKNOWN_ACTION in str(refusal) or await _refusal_of_raise(store, 0, patience_s):
        return (
            f"a node of an earlier release could not raise the revisions, {risk}; upgrade the nodes, and "
            "load the file again"
        )
    await _refusal_of_raise(store, time.time_ns() // 1_000, patience_s)
    if refusal.code == "forbidden":
        return (
            f"only an operator may raise the revisions to {above}, {risk}; load the file again as an operator"
        )
    return (
        f"the cluster cannot raise its revisions to {above}, {risk}; check that its nodes are upgraded and "
        "all clocks are right, and load the file again"
    )


async def _refusal_of_raise(store: Operations, above: int, patience_s: float) -> NotServed | None:
    deadline = store.loop.now() + patience_s
    while True:
        try:
            await store.admin("revisions", min(TIMEOUT_S, patience_s), above=str(above))
            return None
        except StoreError as error:
            if isinstance(error, NotServed) and error.code in ("forbidden", "bad-request"):
                return error
            if not is_temporary(error) or store.loop.now() >= deadline:
                raise
        await store.loop.sleep(RETRY_S)


def _report(output: Output, restorer: Restorer, damage: str, warning: str, waiting: Waiting | None) -> int:
    """Prints the numbers of keys, also if loading ended early, and names those that are not loaded."""
    counts = {str(outcome): restorer.counts[outcome] for outcome in OUTCOMES}
    refused = [{"line": entry.line, "key": entry.key, "error": str(why)} for entry, why in restorer.refused]
    document: dict[str, Json] = {**counts, "refused": refused}
    problems = [f"line {entry.line}, key {entry.key!r}: {why}" for entry, why in restorer.refused]
    if damage:
        problems.append(damage)
        document |= failure_json("bad-request", damage, False)
    if restorer.failed:
        entry, why = restorer.failed
        problems.append(f"line {entry.line}, key {entry.key!r}: {why}; load the file again to continue")
        sentence, code, definite, _ = failure(why)
        document |= failure_json(code, sentence, definite) | {"line": entry.line}
    if warning:
        document["warning"] = warning
    still_waits = f"the cluster still refuses its clients, {waiting.reason}" if waiting else ""
    if waiting:
        document["awaits_load"] = still_waits
    if not output.json:
        for problem in filter(None, [warning, *problems, still_waits]):
            print_error(problem)
    text = ", ".join([f"{count:,} {outcome}" for outcome, count in counts.items()])
    has_failed = problems or (waiting and not waiting.is_wanted)
    return output.answer(document, f"keys: {text}\n", status=EXIT_FAILED if has_failed else 0)


def _batches(file: DumpFile, progress: Progress) -> Iterator[list[DumpedKey]]:
    """All entries up to the end, or up to a damaged line. A batch counts as done when you take the next."""
    entries, keys, size = iter(file), 0, 0
    while True:
        batch: list[DumpedKey] = []
        try:
            size += _fill(batch, entries)
        except DumpError:
            yield batch
            raise
        if not batch:
            return
        yield batch
        keys += len(batch)
        progress.report(file.share_read(), keys_text(keys, size))


def _fill(batch: list[DumpedKey], entries: Iterator[DumpedKey]) -> int:
    """Adds the next entries to `batch`, and returns their size."""
    size = 0
    with interrupt.raise_at_once():  # standard input can take any time
        for entry in entries:
            batch.append(entry)
            size += entry.size
            if len(batch) == SIDE_BY_SIDE or size > BATCH_BYTES:
                break
    return size


def add_commands(commands: Subparsers[Parser], epilog: str) -> None:
    dumping = command(commands, "dump", epilog, run=dump)
    dumping.add_argument("prefix", metavar="PREFIX", nargs="?", default="", help="(default: all keys)")
    add_cluster_options(dumping, PATIENCE_S)
    parser = command(commands, "load", epilog, at_once=load_given)
    add = parser.add_argument
    add("file", metavar="FILE", help=f"from 'kv dump', also packed by gzip; {STDIN} is standard input")
    add(
        "--existing",
        choices=("keep", "overwrite"),
        default="keep",
        help="keys that exist already keep their content (default), or get that of the dump",
    )
    add("--buckets", action="store_true", help="first create the buckets of the dump that are missing")
    add(
        "--serve",
        choices=("complete", "always", "never"),
        default="complete",
        help="whether a cluster with await_load = true serves its clients afterwards: if the load is "
        "complete (default), even if it is not, or never, because another file follows",
    )
    add_cluster_options(parser, PATIENCE_S)
