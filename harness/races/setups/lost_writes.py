"""Tells whether a replay changes the tables that its original changed.

A replay has the rows and the memory of its test, but none of its other threads and tasks, and its files are
not restored. So it may get the same status and still do nothing, and its tries would show nothing either.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from stormcellar.checkers.serial.changes import Change, bare_name
from stormcellar.harness.races.model.messages import Executed
from stormcellar.harness.races.model.operations import READS, Operation
from stormcellar.harness.races.model.statement import KEYS
from stormcellar.harness.races.servers.private_redis import is_expiring, is_of_redis
from stormcellar.harness.statements.accesses import EVERYTHING
from stormcellar.harness.statements.commits import committed_tables
from stormcellar.harness.statements.footprints import footprint
from stormcellar.harness.statements.recording import Decoded
from stormcellar.harness.statements.sql import text as sql_text
from stormcellar.harness.statements.step import Step


def lost_tables(
    operation: Operation, original: Sequence[Executed], replayed: Sequence[Step], changes: Sequence[Change]
) -> set[str]:
    """The tables that the original changed, but not this replay on the rows of its own test.

    The `original` statements are those of the test's second run, whose effects we know. The `operation` also
    has the tables that background work wrote after the response, to which the replay must at least send a
    write. A test that lends the application its session may hide the rollback after a refusal or a GET, so
    their replays need not commit."""
    sent = _named(replayed)
    is_vague = EVERYTHING in sent | operation.writes
    unsent = set() if is_vague else set(map(bare_name, operation.writes - {KEYS})) - sent
    expected = _committed(list(steps_of([*original, *_commits_after(original)])))
    if operation.id.is_call:  # it has no background work, and may have changed no row in its test either
        unsent -= _named(steps_of(original)) - expected
    if KEYS not in operation.writes:  # it has at most filled a cache
        expected.discard(KEYS)
    if operation.status < 400 and operation.id.method not in READS:
        done = _committed(replayed)
    else:
        done = _named(step for step in replayed if not step.is_empty)
    return (unsent | expected - done) - tables_among(changes)


def tables_written(steps: Sequence[Step], changes: Sequence[Change]) -> set[str]:
    """The tables that a replay has changed, or in which it has committed the old values."""
    return _committed(steps) | tables_among(changes)


def tables_among(changes: Sequence[Change]) -> set[str]:
    """Leaves out the keys that expire, unless nothing else has changed."""
    lasting = [change for change in changes if not is_expiring(change)]
    return {KEYS if is_of_redis(change) else bare_name(change.table) for change in lasting or changes}


def steps_of(statements: Iterable[Executed]) -> Iterator[Step]:
    for connection, protocol, text, is_empty, is_in_transaction in statements:
        content = Decoded(text, sql_text.shape(text), is_empty=is_empty, is_in_transaction=is_in_transaction)
        content.is_chatter = sql_text.is_chatter(text)
        yield Step("", "", connection, protocol, None, None, content, sent_ns=0, answered_ns=0)


def _commits_after(original: Sequence[Executed]) -> list[Executed]:
    """A commit for each connection that is still within a transaction. A test keeps its own transaction open,
    so the end of its request counts as a commit."""
    connections = {(each.connection, each.protocol) for each in original if each.is_in_transaction}
    return [Executed(connection, protocol, "COMMIT") for connection, protocol in connections]


def _committed(steps: Sequence[Step]) -> set[str]:
    """Leaves out the statements that we do not understand, so that they do not hide the others."""
    understood = [step for step in steps if step.answered_ns is not None and EVERYTHING not in _named([step])]
    in_redis = _named(step for step in steps if step.uses_keys)
    return {*map(bare_name, committed_tables(understood) or ()), *in_redis}


def _named(steps: Iterable[Step]) -> set[str]:
    """The tables that these steps name as changed."""
    return {
        KEYS if step.uses_keys else bare_name(access.name)
        for step in steps
        for access in footprint(step).accesses
        if access.changes and not access.is_implied
    }
