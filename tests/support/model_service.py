"""A service whose tables are in memory, which gives the judge of journeys its facts without a server.

A handler is a generator that takes the tables and a user's name, yields between its statements, and returns a
status and a body (see `programs/generated_service.py`).
"""

import random
import zlib
from functools import partial

from msgspec.structs import replace

from stormcellar.checkers.serial.changes import Change
from stormcellar.checkers.serial.facts import Crash, Facts, Known, Outcome, Reply, Span
from stormcellar.checkers.serial.judge import completed, judge
from tests.support.programs.generated_service import LOCK, OLD_ROWS

USERS = ("ann", "bob")
HOLD_S = 0.3


class Tables:
    def __init__(self, old_rows, seed):
        self.old = {(table, id): row for table in old_rows for id, row in enumerate(old_rows[table], 1)}
        self.clock_s = 1_700_000_000.0
        self._random = random.Random(seed)
        self.choice = self._random.choice
        self.written = []
        """The table of each write that has changed a row."""
        self.tokens = set()
        """What the writes have used as fencing tokens."""
        self.restore(self.old)

    def restore(self, data, is_shifted=lambda table: False):
        self.data, self._is_shifted, self._ids = dict(data), is_shifted, {}
        self.cache = {}

    def now(self):
        self.clock_s += 0.001
        return round(self.clock_s, 3)

    def token(self):
        return self._random.randbytes(8).hex()

    def rows(self, table):
        return sorted((id, *row) for (own, id), row in self.data.items() if own == table)

    def insert(self, table, name, value):
        distance = 100 + zlib.crc32(table.encode()) % 100_000 if self._is_shifted(table) else 0
        self._ids[table] = self._ids.get(table, len(self.rows(table)) + distance) + 1
        self.data[table, self._ids[table]] = name, value
        self.written.append(table)
        return self._ids[table]

    def update(self, table, id, value):
        self.data[table, id] = self.data[table, id][0], value
        self.written.append(table)

    def delete(self, table, id):
        if (table, id) in self.data:
            self.written.append(table)
        return self.data.pop((table, id), None)

    def increment(self, table):
        self.update(table, 1, str(int(self.data[table, 1][1]) + 1))

    def changes(self):
        found = []
        for table, id in self.old | self.data:
            before, after = (_columns(table, id, side.get((table, id))) for side in (self.old, self.data))
            if before != after:
                kind = "new" if not before else "changed" if after else "gone"
                found.append(Change(table, kind, f"id = {id}", after, before))
        return tuple(found)


def _columns(table, id, row):
    """A table with a colon in its name stands for a key of Redis, whose row says whether it expires."""
    if row and ":" in table:
        return {"key": table, "value": row[0], "expires": row[1]}
    return {"id": str(id), "name": row[0], "value": row[1]} if row else {}


class ModelService:
    """A journey of two requests, by Ann and by Bob. `more` are further fields of the facts."""

    def __init__(self, first, second=None, old_rows=OLD_ROWS, seed=0, routes=("POST /a", "POST /a"), **more):
        self.db = Tables(old_rows, seed)
        self._handlers, self._more = (first, second or first), more
        self._known = tuple(Known(route, route) for route in routes)

    def race(self, steps, stall=None):
        """Holds the first request after this many steps, while the second one runs until it ends or
        blocks. A `stall` comes first."""
        self.db.restore(self.db.old)
        began_s, running = self.db.now(), [self._begin(0), self._begin(1)]
        has_lock = LOCK in [running[0].step() for _ in range(steps)] and running[0].reply is None
        if stall:
            stall = replace(stall, so_far=self.db.changes())
            self.db.clock_s += stall.length_s
        while running[1].reply is None and not (running[1].step() == LOCK and has_lock):
            pass
        self.db.clock_s += HOLD_S
        ended = 2 if running[1].reply else 4
        replies = [request.finish() for request in running]
        first, second = (tuple(sorted(request.committed)) for request in running)
        spans = Span(0, 0, 3, False, first), Span(1, 1, ended, False, second)
        return self.facts(spans, replies, began_s, stall=stall)

    def crash(self, steps, at_start=lambda db: None, acknowledged=(), logs_of_deliveries=(), long_lease_s=0):
        self.db.restore(self.db.old)
        began_s, request = self.db.now(), self._begin(0)
        for _ in range(steps):
            request.step()
        crash = Crash(self.db.changes(), acknowledged, 0.0, logs_of_deliveries, long_lease_s=long_lease_s)
        at_start(self.db)
        return self.facts((Span(0, 0, 1),), [request.reply or Reply(0)], began_s, crash)

    def facts(self, spans, replies, began_s, crash=None, stall=None):
        """Those of a try that has left the present tables."""
        left = dict(self.db.data)
        got = Outcome(
            tuple(replies), self.db.changes(), began_s, self.db.now(), self._reads(), self._tokens()
        )
        facts = Facts(self._known, 0, spans, got, crash=crash, stall=stall, **self._more)
        return self.completed(facts, partial(self._play, left, began_s))

    def completed(self, facts, play):
        return completed(facts, play)

    def _play(self, left, try_began_s, experiment):
        db, manner = self.db, experiment.manner
        continues = manner in ("continued", "expired")
        db.restore(
            left if continues else db.old, lambda own: manner == "shifted" and experiment.table in ("", own)
        )
        db.clock_s += 65 if manner in ("rested", "expired") else 0
        began_s, replies = try_began_s if continues else db.now(), []
        for position in experiment.order:
            db.clock_s += 1.05 if manner == "spaced" else 0
            replies.append(self._begin(position).finish(HOLD_S if manner == "delayed" else 0))
            db.clock_s += experiment.pause_s if len(replies) == 1 else 0
        changes = db.changes()
        if manner == "grafted":
            db.data = dict(left)
        ended_s, reads = db.now(), self._reads() if experiment.has_reads else {}
        return Outcome(tuple(replies), changes, began_s, ended_s, reads, self._tokens())

    def _tokens(self):
        return tuple(sorted(self.db.tokens))

    def _reads(self):
        return {at: self._begin(at).finish() for at, known in enumerate(self._known) if known.is_read}

    def _begin(self, position):
        return _Request(self.db, self._handlers[position](self.db, USERS[position]))


class _Request:
    def __init__(self, db, steps):
        self._db, self._steps, self.reply = db, steps, None
        self.committed = set()

    def step(self):
        self._db.written.clear()
        try:
            return next(self._steps)
        except StopIteration as end:
            self.reply = self.reply or Reply(*end.value)
        finally:
            self.committed.update(self._db.written)

    def finish(self, delay_s=0):
        while self.reply is None:
            self.step()
            self._db.clock_s += delay_s
        return self.reply


def failures(facts):
    """The names of the findings that fail a test."""
    return [found.name for found in judge(facts).findings if found.kind != "other"]


def lesser(facts):
    return [found.name for found in judge(facts).findings if found.kind == "other"]
