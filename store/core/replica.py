"""A replica: stores data records and CASPaxos acceptors, and answers coordinators' questions.

The acceptor follows Rystsov, "CASPaxos: Replicated State Machines without logs" (2018), section 2.2, with one
addition: `Query` returns the accepted state and promises nothing (see `caspaxos.read_state`). A promise or an
accepted state is durable before it is answered; a refusal promises nothing, so it need not wait
unless it would overtake the promise of the same ballot.

The promise of an acceptor with a large value gets a small record of its own, so that the value is not stored
again. The next record of the acceptor includes that promise, and replaces it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final, cast

from msgspec.msgpack import Decoder
from msgspec.structs import replace

from stormcellar.marks import sometimes
from stormcellar.store.core.component import BOOT_SHIFT, Component, NodeContext
from stormcellar.store.core.data.actor import Actor
from stormcellar.store.core.data.age import TOO_OLD, is_too_old
from stormcellar.store.core.data.record import (
    RECORD_BYTES_MAX,
    dead_since_ms,
    merge,
    size,
    stamps,
    too_large,
    written_since,
    wrong_kind,
)
from stormcellar.store.core.journal import SMALL_BYTES, size_of
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import (
    BATCH_MAX,
    NO_BALLOT,
    RESERVED,
    Accept,
    Accepted,
    AcceptMany,
    Acceptor,
    Ballot,
    BallotRefused,
    Cell,
    DataRecord,
    Fetch,
    Fetched,
    List,
    Listed,
    Note,
    Prepare,
    PrepareMany,
    Promise,
    Queried,
    Query,
    Register,
    Store,
    Stored,
    Unable,
    Voted,
)
from stormcellar.store.core.options import MS
from stormcellar.store.core.reserve import record_growth, record_only_removes, value_bytes

DATA = "v/"
ACCEPTOR = "p/"
"""Prefixes of storage keys: each key of a client may have a data record and an acceptor, which are
independent."""

PROMISE = "q/"
"""The prefix of the storage keys of separate promises."""

BALLOTS = "m/ballots"
"""Storage key of `Replica.ballot_bound`."""
BALLOTS_AHEAD = 4_096
"""The bound is raised by this much at a time, so that few ballots need a write."""
FLOOR = "m/floor"
"""Storage key of `Replica.floor`."""
ENTERED = "m/entered"
"""Storage key of the epoch in which this node last gained keys, with `ballot_bound` before that."""

AFTER_RESERVED: Final = RESERVED + "\U0010ffff"
"""Above all of the store's own keys, and below all keys of clients."""
LISTED_BYTES: Final = 128
"""The most that an entry of a list takes up besides its key and value."""
DECLINED_MAX: Final = 4_096
"""Declined writes that are remembered."""

_decode_acceptor: Final = Decoder(Acceptor).decode

Watcher = Callable[[str, DataRecord | None], None]
"""Called with a key and its new record; None: absent."""

AcceptorWatcher = Callable[[str, Acceptor | None], None]
"""Called with a client's key and its acceptor (None: dropped), unless that has a state and only promises."""


class Replica(Component):
    """`actor` learns of lost records that counted its events."""

    def __init__(self, node: NodeContext, actor: Actor) -> None:
        self.questions = {
            Fetch: self._fetch,
            Store: self._store,
            List: self._list,
            Query: self._query,
            Prepare: self._prepare,
            Accept: self._accept,
            PrepareMany: self._prepare_many,
            AcceptMany: self._accept_many,
        }
        self._node = node
        self._journal = node.journal
        self._route = node.send
        self._hints = node.hints
        self._actor = actor
        self._declined: dict[tuple[str, int], Unable] = {}
        self.ballot_bound: int = self._journal.note(BALLOTS, 0)
        """No acceptor of this node has ever promised or accepted a ballot with a higher counter. It is
        durable, so it also limits the promises of an acceptor that has lost its record."""
        self.floor: Ballot = tuple(self._journal.note(FLOOR, NO_BALLOT))
        """A promise of all acceptors, also of those without a record. It is at least as high as the promises
        that were dropped."""
        self.ballot_counter_seen = self.floor[0]
        self._forgotten_counter = self.floor[0]
        """At least the counter of each deletion that this node, or an earlier owner, has forgotten."""
        self._drops = max(node.boot - 1, 0) << BOOT_SHIFT
        """Takes a new value whenever this node forgets a deleted register, and at each restart."""
        self._promises = self._load_promises()
        """The separate promises, by key."""
        self._entered: tuple[int, int] = tuple(self._journal.note(ENTERED, (0, 0)))
        self._gains: Callable[[str], bool] | None = None
        self._gained_after = 0
        """See `begin_gaining`."""
        self.watcher: Watcher = lambda key, record: None
        self.transaction_watcher: Callable[[str, Register], None] = lambda key, state: None
        """Called with the state of a register that a transaction needs, or needed until now."""
        self.acceptor_watcher: AcceptorWatcher = lambda key, acceptor: None
        self.expiry_watcher: Callable[[str, int], None] = lambda key, expires_ms: None
        """Called for a register that has been accepted, repaired or read with an expiry."""
        self.change_watcher: Callable[[str], None] | None = None
        """Called with each register that accepts a ballot."""

    # Data records ------------------------------------------------------------------------------------

    def record(self, key: str) -> DataRecord | None:
        """The data record of the client's key `key`; raises `DamagedRecord`."""
        held = cast("DataRecord | None", self._journal.get(DATA + key))
        if held is None or self._gains is None:
            return held
        young = written_since(held, self._gained_after)
        if young is held or not self._gains(key):
            return held
        sometimes("data from an earlier ownership were dropped", key)
        self._reduce(key, held, young)
        return young

    def merge_in(self, key: str, incoming: DataRecord) -> bool:
        """Merge `incoming` into the record of `key`; false if that would be too large. All data enter the
        replica this way."""
        return self._merge_in(key, self.record(key), incoming)

    def drop(self, key: str) -> None:
        """Remove the record of `key`: a tombstone that all replicas have, or data of other owners."""
        held = self.record(key)
        if held is not None:
            self._reduce(key, held, None)

    def _reduce(self, key: str, held: DataRecord, rest: DataRecord | None) -> None:
        """Keep only `rest` of `held`."""
        if not isinstance(held, Cell) and dead_since_ms(held, self._node.wall // MS) is None:
            self._actor.record_lost(unreadable=False)
        self._put(key, rest)

    def restore(self, key: str, record: DataRecord | None) -> None:
        """Replace a damaged record by `record`."""
        self._actor.record_lost(unreadable=True)
        self._put(key, record)

    def _merge_in(self, key: str, held: DataRecord | None, incoming: DataRecord) -> bool:
        """False if nothing was done because the merged record would be too large for a message."""
        merged = merge(held, incoming)
        if merged is held:
            return True
        if type(merged) is Cell:
            self._node.clock.observe(merged.stamp)
        elif (merged_bytes := size(merged)) > RECORD_BYTES_MAX:
            self._node.happened("too-large", key=key, bytes=merged_bytes)
            return False
        else:
            for stamp in stamps(merged):
                self._node.clock.observe(stamp)
        self._put(key, merged)
        return True

    def _put(self, key: str, record: DataRecord | None) -> None:
        self._journal.put(DATA + key, record)
        self.watcher(key, record)

    # Acceptors ---------------------------------------------------------------------------------------

    def acceptor(self, key: str) -> Acceptor:
        """The acceptor of the register `key`; raises `DamagedRecord`."""
        held = cast("Acceptor | None", self._journal.get(ACCEPTOR + key))
        if held is None or (self._gains is not None and self._is_leftover(key, held)):
            return Acceptor(self.floor, NO_BALLOT, None)
        promised = max(self.floor, self._promises[key]) if key in self._promises else self.floor
        return held if held.promised >= promised else replace(held, promised=promised)

    def rows(self, keys: Sequence[str]) -> list[bytes]:
        """The encoded acceptors of keys that this node is not gaining, without the floor. No bytes for those
        that only `acceptor` can read, such as one with a separate promise."""
        rows = self._journal.rows([ACCEPTOR + key for key in keys])
        return [
            row if row and key not in self._promises else b"" for key, row in zip(keys, rows, strict=True)
        ]

    def small_acceptors(self, keys: Sequence[str]) -> dict[str, Acceptor]:
        """The acceptors of those keys that have a row, without the floor. That is faster for many keys, but
        not for a node that is gaining them."""
        return {key: _decode_acceptor(row) for key, row in zip(keys, self.rows(keys), strict=True) if row}

    def _load_promises(self) -> dict[str, Ballot]:
        promises: dict[str, Ballot] = {}
        after = ""
        while storage_keys := self._journal.scan(PROMISE, after, BATCH_MAX):
            after = storage_keys[-1]
            for storage_key in storage_keys:
                stored = self._journal.readable_note(storage_key)
                # The bound stands in for a damaged promise.
                promise = (stored[0], stored[1]) if stored else (self.ballot_bound + 1, "-")
                promises[storage_key.removeprefix(PROMISE)] = promise
        return promises

    def restore_promise(self, key: str) -> None:
        """Replace the damaged record of a separate promise."""
        self._promise_separately(key, self._promises.get(key, self.floor))

    def restore_acceptor(self, key: str, acceptor: Acceptor) -> None:
        """Replace a damaged acceptor by `acceptor`."""
        self._see(acceptor.promised[0])
        self._put_acceptor(key, replace(acceptor, dead_since=self._uptime()))
        self._note_expiry(key, acceptor.state)

    def _note_expiry(self, key: str, state: Register | None) -> None:
        if state is not None and state.expires_ms:
            self.expiry_watcher(key, state.expires_ms)

    def forget_acceptor(self, key: str) -> None:
        """Remove the record of the acceptor. `floor` keeps its promise."""
        held = self.acceptor(key)
        self.raise_floor(held.promised)
        if self._journal.get(ACCEPTOR + key) is not None:
            self.drop_acceptor(key)

    def forget_deletion(self, key: str, ballot: Ballot) -> None:
        """Remove what is left of a register that was deleted at `ballot`, which this node may have missed."""
        self._drops += 1
        self.inherit_floor(ballot)
        self.forget_acceptor(key)

    def drop_acceptor(self, key: str) -> None:
        """Remove the record of an acceptor whose promise is no longer needed."""
        self._put_acceptor(key, None)

    def _put_acceptor(self, key: str, acceptor: Acceptor | None) -> None:
        self._journal.put(ACCEPTOR + key, acceptor)
        if key in self._promises:
            del self._promises[key]
            self._journal.put(PROMISE + key, None)
        if key[0] != RESERVED:
            self.acceptor_watcher(key, acceptor)

    def _promise(self, key: str, held: Acceptor, ballot: Ballot) -> None:
        if value_bytes(held.state) > SMALL_BYTES:
            self._promise_separately(key, ballot)
            return
        self._see(ballot[0])
        promising = Acceptor(ballot, held.accepted, held.state, held.dead_since)
        if held.state is None:
            self._put_acceptor(key, promising)
        else:
            self._journal.put(ACCEPTOR + key, promising)

    def _promise_separately(self, key: str, ballot: Ballot) -> None:
        self._see(ballot[0])
        self._promises[key] = ballot
        self._journal.put(PROMISE + key, Note(ballot))

    def _when_promised(self, key: str, peer: str, answer: Promise | BallotRefused) -> None:
        """Send `answer` as soon as the acceptor of `key` is durable, together with its promise."""
        is_separate = key in self._promises and not self._journal.is_durable(PROMISE + key)
        self._journal.when_durable((PROMISE if is_separate else ACCEPTOR) + key, peer, answer)

    def accept(self, key: str, held: Acceptor, ballot: Ballot, state: Register, promise: Ballot) -> bool:
        """Have `held`, the acceptor of `key`, accept `state` and make a `promise`; false if it must
        refuse."""
        if ballot == held.accepted:  # a repeated question, which has been accepted before
            return True
        if ballot < held.promised:
            return False
        self._replace_state(key, held, max(ballot, promise), ballot, state)
        return True

    def learn(self, key: str, chosen: Acceptor) -> None:
        """Take over a chosen state, and the promise that goes with it, as the key's new owner.

        Unlike `accept`, this ignores the acceptor's own promise, because all higher ballots continue from a
        chosen state anyway. Raises `DamagedRecord`."""
        self._learn(key, self.acceptor(key), chosen)

    def learn_all(self, chosen: Mapping[str, Acceptor]) -> list[str]:
        """As `learn` for each key, but it finds out at once which of them have no record, as most do. Returns
        the keys whose acceptors are damaged."""
        damaged = []
        # The floor counts anyway. A row that need not repeat it stays equal to those of the other owners.
        absent = Acceptor((self._entered[1] + 1, "-"), NO_BALLOT, None)
        rows = self._journal.rows([ACCEPTOR + key for key in chosen])
        for (key, acceptor), row in zip(chosen.items(), rows, strict=True):
            try:
                self._learn(key, absent if row is None else self.acceptor(key), acceptor)
            except DamagedRecord:
                damaged.append(key)
        return damaged

    def _learn(self, key: str, held: Acceptor, chosen: Acceptor) -> None:
        if chosen.state is not None and chosen.accepted > held.accepted:
            self._replace_state(key, held, max(held.promised, chosen.promised), chosen.accepted, chosen.state)
        elif chosen.promised > held.promised:
            self._promise(key, held, chosen.promised)

    def _replace_state(
        self, key: str, held: Acceptor, promised: Ballot, ballot: Ballot, state: Register
    ) -> None:
        self._see(promised[0])
        dead_since = (0, 0)
        if state.value is None:  # an identity change does not make it younger
            dead_since = held.dead_since if state == held.state else self._uptime()
        self._put_acceptor(key, Acceptor(promised, ballot, state, dead_since))
        # Without a state before, the node may have gained the key again, with locks from an earlier time.
        if state.lock is not None or state.committed or held.state is None or held.state.is_busy:
            self.transaction_watcher(key, state)
        if state.expires_ms:
            self.expiry_watcher(key, state.expires_ms)
        if self.change_watcher is not None:
            self.change_watcher(key)

    def raise_floor(self, ballot: Ballot) -> None:
        """Promise `ballot` for every acceptor."""
        if ballot > self.floor:
            self.floor = ballot
            self._see(ballot[0])
            self._journal.put(FLOOR, Note(ballot))

    def inherit_floor(self, ballot: Ballot) -> None:
        """As `raise_floor`, for a ballot that may be all that is left of a deleted register."""
        self._forgotten_counter = max(self._forgotten_counter, ballot[0])
        self.raise_floor(ballot)

    def _see(self, counter: int) -> None:
        """Called before each promise, with the counter of its ballot."""
        if counter > self.ballot_counter_seen:
            self.ballot_counter_seen = counter
        if counter > self.ballot_bound:
            self.ballot_bound = counter + BALLOTS_AHEAD
            self._journal.put(BALLOTS, Note(self.ballot_bound))

    # Records from an earlier ownership ---------------------------------------------------------------

    def begin_gaining(self, epoch: int, gains: Callable[[str], bool], after: int) -> None:
        """The node `gains` keys by the layout of `epoch`, and may hold records of them from an earlier time
        as their owner. The keys may have been deleted since, and the tombstones dropped. So until
        `end_gaining`, such acceptors count as having accepted nothing, and data from before the wall-clock
        time `after` as absent."""
        if self._entered[0] != epoch:
            bound = self.ballot_bound
            self.raise_floor((bound + 1, "-"))
            self._entered = epoch, bound
            self._journal.put(ENTERED, Note(self._entered))
        self._gains, self._gained_after = gains, after

    def end_gaining(self) -> None:
        """`drop_leftover` has been called for each record, or this node gains nothing."""
        self._gains = None

    def drop_leftover(self, storage_key: str) -> int:
        """Remove the record if it counts as absent, or is damaged. Returns the bytes that were read."""
        family, key = storage_key[: len(DATA)], storage_key[len(DATA) :]
        if self._gains is None or not self._gains(key):
            return 0
        try:
            held = self._journal.get(storage_key)
        except DamagedRecord:
            if family == DATA:
                self.restore(key, None)  # an acceptor is repaired, and then is not a leftover
            return 0
        if family == DATA:
            self.record(key)
        elif isinstance(held, Acceptor) and self._is_leftover(key, held):
            sometimes("an acceptor from an earlier ownership was dropped", key)
            self.drop_acceptor(key)
        return size_of(held)

    def _is_leftover(self, key: str, held: Acceptor) -> bool:
        """Since it gained `key`, this node has promised only ballots above those of earlier times."""
        return held.promised[0] <= self._entered[1] and self._gains is not None and self._gains(key)

    # Questions about data ----------------------------------------------------------------------------

    def _fetch(self, peer: str, question: Fetch) -> None:
        key = question.key
        record = self.record(key)
        hinted = self._hints.held(key)
        if record is not None:
            self._node.large_answers.note(peer, question.rid, size(record), self._node.now)
        if hinted is None:
            self._journal.when_durable(DATA + key, peer, Fetched(question.rid, record))
        else:
            self._journal.send_when_all_durable(peer, Fetched(question.rid, merge(record, hinted)))

    def _store(self, peer: str, question: Store) -> None:
        key, rid = question.key, question.rid
        if self._declined and (peer, rid) in self._declined:
            sometimes("a refused write arrived again", key)
            self._route(peer, self._declined[peer, rid])
            return
        storage_key = DATA + key
        refusal: Unable | None
        if is_too_old(self._node, question.since_ms):
            refusal = Unable(rid, "timeout", TOO_OLD)
        elif question.target:
            storage_key = self._hints.storage_key(question.target, key)
            code = self._node.write_refusal()
            why = Unable(rid, code) if code else Unable(rid, "overloaded", "no room for more hints")
            is_kept = self._hints.keep(question.target, key, question.record, question.since_ms)
            refusal = None if is_kept else why
        else:
            refusal = self._store_record(question)
        if refusal is None:
            self._journal.when_durable(storage_key, peer, Stored(rid))
        else:
            self.decline_duplicates(peer, refusal)
            self._route(peer, refusal)

    def decline_duplicates(self, peer: str, answer: Unable) -> None:
        """Give the same `answer` to duplicates of a declined write. None may be carried out later, when the
        client has an answer that there was no effect."""
        self._declined[peer, answer.rid] = answer
        if len(self._declined) > DECLINED_MAX:
            del self._declined[next(iter(self._declined))]

    def holds(self, question: Store) -> bool:
        """Whether the record was merged before. True if that is not known."""
        try:
            held = self._hints.held(question.key) if question.target else self.record(question.key)
        except DamagedRecord:
            return True
        return held is not None and merge(held, question.record) is held

    def _store_record(self, question: Store) -> Unable | None:
        """Merge the record, or return the reason why not. One that was merged before is never refused."""
        key, rid, record = question.key, question.rid, question.record
        try:
            held = self.record(key)
        except DamagedRecord as damage:
            self._node.happened("record-damaged", key=damage.key)
            return Unable(rid, "unavailable", "the record is damaged")
        code = self._node.write_refusal()
        if code is not None and (record_only_removes(held, record) or _is_lean_repair(held, question)):
            code = self._node.write_refusal(uses_reserve=True)
        if code is not None:
            return None if self.holds(question) else Unable(rid, code)
        if question.bytes_max:  # it comes from a client
            kind = type(record)
            if held is not None and type(held) is not kind:
                if text := wrong_kind(key, held, kind, self._node.wall // MS):
                    return Unable(rid, "bad-request", text)
            elif kind is not Cell and (text := too_large(held, merge(held, record), question.bytes_max)):
                return Unable(rid, "too-large", text)
        if not self._merge_in(key, held, record):
            return Unable(rid, "too-large", f"a key holds at most {RECORD_BYTES_MAX} bytes")
        return None

    def _list(self, peer: str, question: List) -> None:
        """A list with contents ends before it would be too large for a message."""
        family = ACCEPTOR if question.linearizable else DATA
        content_of = self._listed_register if question.linearizable else self._listed_record
        after = family + max(question.after, AFTER_RESERVED)
        found = self._journal.scan(family + question.prefix, after, question.limit + 1)
        keys = tuple([key[len(family) :] for key in found[: question.limit]])
        contents: list[Fetched | Queried | None] = []
        bytes_left = RECORD_BYTES_MAX
        for key in keys if question.contents else ():
            content = None
            with suppress(DamagedRecord):
                content = content_of(key)
            bytes_left -= LISTED_BYTES + len(key.encode()) + size_of(content)
            if bytes_left < 0 and contents:
                keys = keys[: len(contents)]
                break
            contents.append(content)
        answer = Listed(question.rid, keys, len(found) > len(keys), len(found), (), tuple(contents))
        self._node.large_answers.note(peer, question.rid, size_of(answer), self._node.now)
        # Other writes must not hold the list up, because on a full disk they may wait for ever.
        if any(
            key > after and key.startswith(family + question.prefix) for _, key, _ in self._journal.writes
        ):
            self._journal.send_when_all_durable(peer, answer)
        else:
            self._route(peer, answer)

    def _listed_record(self, key: str) -> Fetched | Queried | None:
        """The entry of `key` in `Listed.contents`."""
        record = self.record(key)
        return Fetched(0, record) if self._hints.held(key) is None else None

    def _listed_register(self, key: str) -> Fetched | Queried | None:
        held = self.acceptor(key)
        self._note_expiry(key, held.state)
        if held.state is None:
            return Queried(0, held.accepted, None)
        return (
            None
            if held.state.is_busy
            else Queried(0, held.accepted, replace(held.state, version=0, recent=(), named_since=0))
        )

    # Questions about registers -----------------------------------------------------------------------

    def _query(self, peer: str, question: Query) -> None:
        keys = (question.key, *question.others)
        held: list[tuple[Ballot, Register | None]] = []
        read_bytes = 0
        for key in keys:
            acceptor = self.acceptor(key)
            if acceptor.state is not None and acceptor.state.is_busy:
                self.transaction_watcher(key, acceptor.state)
            self._note_expiry(key, acceptor.state)
            held.append((acceptor.accepted, acceptor.state))
            read_bytes += size_of(acceptor)
            if read_bytes > SMALL_BYTES:  # the others have to be read alone
                if len(held) == 1:
                    self._node.large_answers.note(peer, question.rid, read_bytes, self._node.now)
                del held[1:]
                break
        (accepted, state), *others = held
        storage_keys = [ACCEPTOR + key for key in keys]
        last = next((key for key in storage_keys if not self._journal.is_durable(key)), storage_keys[0])
        answer = Queried(question.rid, accepted, state, tuple(others), self._drops)
        self._journal.when_durable(last, peer, answer)

    def _prepare(self, peer: str, question: Prepare) -> None:
        # Strictly greater: a proposer that forgot a ballot in a crash must not win a second quorum with it.
        key, ballot = question.key, question.ballot
        # This comes before the read, because the repair of a damaged acceptor has to outbid the ballot.
        self.ballot_counter_seen = max(self.ballot_counter_seen, ballot[0])
        held = self.acceptor(key)
        if ballot <= held.promised:
            refusal = BallotRefused(question.rid, held.promised)
            if ballot == held.promised:  # perhaps a duplicate, whose refusal must not overtake the promise
                self._when_promised(key, peer, refusal)
            else:
                self._route(peer, refusal)
            return
        self._promise(key, held, ballot)
        promise = Promise(question.rid, held.accepted, held.state, self._forgotten_counter, self._drops)
        self._when_promised(key, peer, promise)

    def _accept(self, peer: str, question: Accept) -> None:
        key = ACCEPTOR + question.key
        held = self.acceptor(question.key)
        if self.accept(question.key, held, question.ballot, question.state, question.promise):
            self._journal.when_durable(key, peer, Accepted(question.rid))
        else:
            self._route(peer, BallotRefused(question.rid, held.promised))

    def _prepare_many(self, peer: str, question: PrepareMany) -> None:
        def promises(key: str, held: Acceptor) -> bool:
            if held.state is not None or held.promised >= question.ballot:
                return False
            self._promise(key, held, question.ballot)
            return True

        self._vote(peer, question.rid, question.keys, promises)

    def _accept_many(self, peer: str, question: AcceptMany) -> None:
        states = dict(question.states)

        def accepts(key: str, held: Acceptor) -> bool:
            return self.accept(key, held, question.ballot, states[key], question.promise)

        self._vote(peer, question.rid, list(states), accepts)

    def _vote(
        self, peer: str, rid: int, keys: Sequence[str], agrees: Callable[[str, Acceptor], bool]
    ) -> None:
        """Responds with the vote of each key's acceptor. A damaged one does not agree, and neither do the
        remaining ones once too many bytes of existing values have been read."""
        votes = [False] * len(keys)
        promised, bytes_left = NO_BALLOT, RECORD_BYTES_MAX
        for index, key in enumerate(keys):
            try:
                held = self.acceptor(key)
            except DamagedRecord:
                continue
            votes[index] = agrees(key, held)
            if not votes[index]:
                promised = max(promised, held.promised)
            if held.state is not None:
                bytes_left -= size_of(held)
                if bytes_left < 0:
                    break
        self._journal.send_when_all_durable(peer, Voted(rid, tuple(votes), promised))

    def _uptime(self) -> tuple[int, int]:
        """The present time as in `Acceptor.dead_since`."""
        return self._node.boot, self._node.now // MS


def _is_lean_repair(held: DataRecord | None, question: Store) -> bool:
    """Whether `question` is no client's write, and does not make the record larger."""
    return not question.bytes_max and record_growth(question.key, held, question.record) <= 0
