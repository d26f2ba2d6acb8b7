"""The linearizable level: one CASPaxos register per key, without a leader (Rystsov 2018, "CASPaxos").

A change is a function of the state, applied by a proposer between a quorum's promises and its acceptances.
Additions to the paper, argued in docs/design/caspaxos.md:

- *Exact retries.* A refused accept may still have been chosen, or be adopted by another proposer; applying
  the change again could make it happen twice. So the state names the latest changes, each by the attempt that
  made it: a proposer that finds one of its own only confirms the state, and returns the result of that
  attempt. If its name may have been dropped, the outcome is reported as unknown.
- *One round for a stable proposer.* An acceptor that accepts a ballot also promises the proposer's next one,
  so that the next change of the same key needs no Prepare (section 2.2.1 of the paper).
- *Reads take one round and write nothing* if a majority has accepted the same ballot: that state is chosen,
  and contains every change that was complete before the read began.
- *A compare that fails is such a read*, so clients that compete for a key do not slow down its disks.

Each attempt uses the placement of one epoch, from its promises to its acceptances. Clients' keys, which
transactions may lock, are read and changed by `transactions/keys.py`. An *identity change* proposes a state
just as it is.

*Why retries are exact.* Let *v* be the lowest version at which an attempt was proposed, and let *s* be the
highest accepted state that a later attempt finds. There are three cases:

1. *`s.recent` names one of the attempts.* Then the change is part of the history of *s*. The proposer
   proposes *s* itself, and returns what *that* attempt had read, because another attempt may have read a
   state that was never chosen.
2. *It names none of them, and `v >= s.named_since`.* Then *s* does not descend from a state with the change,
   or the change would still be named. The proposer applies the change to *s*. Once a quorum has accepted
   that, the states of the earlier attempts have lower ballots, and can no longer be adopted.
3. *Otherwise, the outcome is unknown*, and the request fails with `contended`.

Case 2 holds because a name can only leave a state's history in three ways:

- Its own node removes it, but only once the change has ended.
- The list is full. Each change adds one name, and the oldest name goes, so the names of the latest
  `NAMES_MAX` versions stay. The state then raises `named_since` to the first of those versions, and its
  descendants never lower it. A node leaves one finished name behind, so this takes dozens of nodes. An
  earlier release drops `named_since`, but keeps the names of the latest `RECENT_CHANGES` versions.
- The key is deleted and forgotten. No name survives that. So if it may have happened (see forgetting.py),
  *s* must still have a name that the first attempt has found, or the outcome is unknown.

If a request runs out of time without ever having proposed its change, it fails with `unavailable`, which is
definite. If it has proposed the change, it fails with `timeout`, which is not.

A lost `Prepare` is not repeated, because an acceptor only promises a strictly greater ballot. The proposer
prepares a higher one instead.

*Why one round is enough.* An `Accept` at ballot *b* also names the proposer's next ballot *p*, and acceptors
promise *p* in the same record. A quorum that has accepted *b* has therefore promised *p*, and its latest
state is that of *b*. This is exactly the situation after a `Prepare`, so the next change can skip that round.

The proposer uses such a promise only once, only with the same quorums and the same epoch, and only if its own
replica has promised nothing higher since. An acceptor confirms a repeated `Accept` of *b*, whatever it has
promised since. On one node, the changes of a key wait for each other (`KeyLock`).

*Failed compares.* A proposer suspects a failure from the state that it has prepared, or from its own replica.
It then reads the key in one round, and reports `mismatch` if that confirms it. The promises that it holds
stay valid. A proposer that is no replica and holds no promises has to prepare a ballot first, which the
acceptors store.

The state is still accepted again in two cases. If no majority has the same ballot, the state may not have
been chosen. And if an earlier attempt has proposed the change, only a higher accepted ballot keeps that
proposal from being adopted after its client was told that nothing happened.

*Several keys at one moment.* A `Query` can name several keys that have the same N replicas, and each replica
responds for all of them at one moment. Suppose that *all* N replicas respond, with the same accepted ballot
for each key. Let *m* be the size of a majority. Then these states were all the latest ones together at the
moment when the *m*-th replica responded:

- By then, a majority had accepted them, so they were chosen.
- A later state would have needed a majority that had accepted it before that moment. But any replica that
  accepted it did so after its own response, and fewer than *m* replicas had responded earlier.

For a similar kind of read, see Charapko, Ailijiani and Demirbas, "Linearizable Quorum Reads in Paxos"
(HotStorage 2019).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import NamedTuple, TypeVar

from msgspec.structs import replace

from stormcellar.marks import sometimes
from stormcellar.store.core.component import RequestContext
from stormcellar.store.core.data.quorum import enough, unavailable, unconfirmed
from stormcellar.store.core.journal import SMALL_BYTES
from stormcellar.store.core.messages import (
    DEFINITE,
    NO_BALLOT,
    Accept,
    Accepted,
    Ballot,
    BallotRefused,
    ChangeId,
    Failed,
    Prepare,
    Promise,
    Queried,
    Query,
    Register,
    Unable,
)
from stormcellar.store.core.pages import allowance_nanos
from stormcellar.store.core.procedure import Answers, Ask, Group, Linger, Procedure, Sleep, of_type, run_all
from stormcellar.store.core.proposer import Quorums, Ready
from stormcellar.store.core.reserve import with_reserve

NAMES_MAX = 64
RECENT_CHANGES = 16
"""The most names in a register, and as many as earlier releases keep."""
ABSENT = Register(None, 0, ())

BACKOFF_NANOS = 2_000_000
BACKOFF_NANOS_MAX = 64_000_000

LINGER_NANOS = 10_000_000
"""The time for another answer to a read whose first answers differ."""

EVERYONE_NANOS = 50_000_000
"""The time for the answers of all replicas, of which a majority would be enough."""

PREPARE_NANOS_MAX = 8_000_000_000
"""The most time for promises, which doubles with each attempt. After it another ballot is prepared: a message
may have been lost, and a ballot is promised only once, so the same Prepare is not sent again."""

T = TypeVar("T")
Decide = Callable[[Register], tuple[Register, T] | Failed]
"""From the present state to the next one (the proposer names and counts the change), or the same object if
there is nothing to change, with the result of the change; or to the failure of a condition."""

QuorumSource = Callable[[], Quorums]
"""The quorums of a register by the present layout; called again for each attempt."""


class FirstProposal(NamedTuple):
    """When a change was first proposed, the counter of the lowest ballot at which its key can be deleted
    after that, the names that it found, and the lowest version of its attempts."""

    at: int
    deletion_counter: int
    found: tuple[ChangeId, ...]
    version: int


def owners(c: RequestContext, key: str, everyone: bool = False) -> QuorumSource:
    """The replicas of the client's key `key`, of which a majority must agree, or `everyone`."""

    def current_quorums() -> Quorums:
        place = c.node.placement
        return _quorums(place.epoch, place.replicas(key), everyone)

    return current_quorums


@lru_cache(maxsize=1024)
def _quorums(epoch: int, lists: tuple[tuple[str, ...], ...], everyone: bool) -> Quorums:
    return Quorums(
        epoch, tuple([Group(peers, len(peers) if everyone else len(peers) // 2 + 1) for peers in lists])
    )


def read_state(c: RequestContext, key: str, current_quorums: QuorumSource) -> Procedure[Register | Failed]:
    """The state that a majority has accepted, if it is the same one. Otherwise it is settled first, for
    example during a change."""
    state = yield from _chosen_state(c, key, current_quorums())
    if state is not None:
        return state
    sometimes("a read found no majority with the same ballot", key)
    return (yield from settle(with_reserve(c), key, current_quorums))


def _chosen_state(c: RequestContext, key: str, quorums: Quorums) -> Procedure[Register | None]:
    """The latest state, without a write; None unless a majority has accepted the same ballot."""
    epoch, groups = quorums
    answers = yield Ask(groups, Query(c.node.next_rid(), epoch, key))
    queried = of_type(answers, Queried)
    states = {answer.accepted: answer.state for _, answer in queried}
    if len(states) > 1:  # one more answer may agree with one of the first
        queried += of_type((yield Linger(LINGER_NANOS)), Queried)
    for accepted, state in states.items():
        if enough(groups, [(peer, answer) for peer, answer in queried if answer.accepted == accepted]):
            if state is None or not state.recent:
                c.node.proposer.forgetting.hear_drops(queried)
            return state or ABSENT
    return None


def read_states(
    c: RequestContext, keys: Sequence[str]
) -> Procedure[tuple[dict[str, Register], bool] | Failed]:
    """The states of clients' keys as by `read_state`, and whether all of them were the latest at one moment.

    They were if each replica has answered for all keys at once, and all alike: when the last of a majority
    answered, these states were chosen, and no later one can have been."""
    states: dict[str, Register] = {}
    unanimous = False
    (epoch, [group, *more]), *others = [owners(c, key)() for key in keys]
    have_same_owners = not more and all(
        len(other.groups) == 1 and set(other.groups[0].peers) == set(group.peers) for other in others
    )
    if others and have_same_owners and all(c.node.alive(peer) for peer in group.peers):
        question = Query(c.node.next_rid(), epoch, keys[0], tuple(keys[1:]))
        everyone = Group(group.peers, len(group.peers))
        answers = of_type((yield Ask((everyone,), question, timeout_nanos=EVERYONE_NANOS)), Queried)
        c.node.proposer.forgetting.hear_drops(answers)
        copies = [((answer.accepted, answer.state), *answer.others) for _, answer in answers if answer.others]
        unanimous = len(copies) == len(group.peers)
        for key, accepted_states in zip(keys, zip(*copies, strict=True), strict=False):
            [(accepted, count)] = Counter([accepted for accepted, _ in accepted_states]).most_common(1)
            unanimous = unanimous and count == len(accepted_states)
            if count >= group.need:
                states[key] = dict(accepted_states)[accepted] or ABSENT
    rest = [key for key in keys if key not in states]
    read = yield from run_all([read_state(c, key, owners(c, key)) for key in rest])
    for key, state in zip(rest, read, strict=True):
        if isinstance(state, Failed):
            return state
        states[key] = state
    return {key: states[key] for key in keys}, unanimous


def settle(
    c: RequestContext,
    key: str,
    current_quorums: QuorumSource,
    changes_next: bool = False,
    expected_bytes: int = 0,
) -> Procedure[Register | Failed]:
    """Read the state by a ballot that a quorum promises: no ballot below it can be chosen any more. The
    promises are kept if this node `changes_next`. The wait for them allows for `expected_bytes`."""
    groups, answers, attempt = current_quorums().groups, Answers(), 0
    while not c.late():
        quorums = current_quorums()
        groups = quorums.groups
        ballot, answers = yield from _prepare(c, key, quorums, attempt, expected_bytes)
        promises = of_type(answers, Promise)
        if enough(groups, promises):
            accepted, state = highest(promises)
            if enough(groups, [(peer, answer) for peer, answer in promises if answer.accepted == accepted]):
                if changes_next:
                    c.node.proposer.keep_ready(key, Ready(quorums, ballot, state or ABSENT, c.node.now))
                return state or ABSENT
            sometimes("a change in doubt was finished", key)
            answers = yield _accept(c, key, quorums, ballot, state or ABSENT, ballot)
            c.node.proposer.observe_refusals(answers)
            if enough(groups, of_type(answers, Accepted)):
                return state or ABSENT
        attempt += 1
        yield from _backoff(c, attempt)
    return _unserved(c, groups, answers)


def prepared_state(
    c: RequestContext, key: str, current_quorums: QuorumSource
) -> Procedure[Register | Failed]:
    """A state that was chosen, perhaps before others. If it is the latest, this node's next change takes one
    round."""
    ready = c.node.proposer.take_ready(key, current_quorums())
    if ready is None:
        return (yield from settle(c, key, current_quorums, changes_next=True))
    c.node.proposer.keep_ready(key, ready)
    return ready.state


def change_state(
    c: RequestContext,
    key: str,
    current_quorums: QuorumSource,
    decide: Decide[T],
    repeatable: bool = False,
    proposes: Callable[[], None] = lambda: None,
) -> Procedure[T | Failed]:
    """Apply `decide` exactly once, or answer that this is not known. Returns the result of the attempt that
    is in the register's history: others may have seen states that were never chosen. A `repeatable` change
    may as well be applied again, so the state does not name and count it. Until `proposes` is called,
    the change has had no effect."""
    attempts: dict[ChangeId, T | Failed] = {}
    try:
        return (
            yield from _change_state(
                c, key, current_quorums, decide, None if repeatable else attempts, proposes
            )
        )
    finally:
        c.node.proposer.attempts.difference_update(attempts)


def _change_state(
    c: RequestContext,
    key: str,
    current_quorums: QuorumSource,
    decide: Decide[T],
    attempts: dict[ChangeId, T | Failed] | None,
    proposes: Callable[[], None],
) -> Procedure[T | Failed]:
    """`attempts`: takes the name and the result of each attempt; None: they need no names."""
    first: FirstProposal | None = None
    attempt = 0
    while True:
        quorums = current_quorums()
        groups = quorums.groups
        answers: Answers = []
        ready = c.node.proposer.take_ready(key, quorums)
        if ready is None:
            is_likely = attempts is not None and not attempt and _fails_here(c, key, quorums, decide)
            latest = (yield from _chosen_state(c, key, quorums)) if is_likely else None
            if latest is not None and (mismatch := _mismatch(decide(latest))):
                return mismatch
            ready, answers = yield from _make_ready(c, key, quorums, attempt)
        if ready is not None:
            base = ready.state
            is_named = attempts is not None and not attempts.keys().isdisjoint(base.recent)
            if first is not None and not is_named and (reason := _why_unnamed(c, key, base, first)):
                return Failed(c.request_id, "contended", reason)
            proposed, result = _apply(c, key, base, attempts, decide)
            # Once the change has been proposed, only a higher accepted ballot rules out that it is adopted.
            only_reads = proposed is base and first is None and _mismatch(result) is not None
            if only_reads and (yield from _chosen_state(c, key, quorums)) == base:
                c.node.proposer.keep_ready(key, ready)
                return result
            next_ballot = c.node.proposer.ballot()
            if proposed is not base and attempts is not None:
                deletion = ready.ballot if proposed.is_deleted else next_ballot
                first = first or FirstProposal(c.node.now, deletion[0], base.recent, proposed.version)
                if proposed.version < first.version:
                    first = first._replace(version=proposed.version)
                proposes()
            answers = yield _accept(c, key, quorums, ready.ballot, proposed, next_ballot)
            c.node.proposer.observe_refusals(answers)
            if enough(groups, of_type(answers, Accepted)):
                c.node.proposer.keep_ready(key, Ready(quorums, next_ballot, proposed, c.node.now))
                return result
        # A first Prepare often fails only because its ballot is out of date.
        if (ready is not None or attempt) and of_type(answers, BallotRefused):
            c.node.proposer.note_conflict(key)
        attempt += 1
        yield from _backoff(c, attempt)
        if c.late():
            if first is None:
                return _unserved(c, groups, answers)
            sometimes("a change ended with an unknown outcome", key)
            return unconfirmed(c, groups, of_type(answers, Accepted))


def _mismatch(decided: object) -> Failed | None:
    return decided if type(decided) is Failed and decided.code == "mismatch" else None


def _fails_here(c: RequestContext, key: str, quorums: Quorums, decide: Decide[T]) -> bool:
    """Whether this node is a replica, and its own state fails the compare."""
    if not any(c.node.name in group.peers for group in quorums.groups):
        return False
    state = c.node.proposer.own_state(key)
    return _mismatch(decide(state or ABSENT)) is not None


def _make_ready(
    c: RequestContext, key: str, quorums: Quorums, attempt: int
) -> Procedure[tuple[Ready | None, Answers]]:
    """A quorum's new promises (None: refused), and the answers."""
    ballot, answers = yield from _prepare(c, key, quorums, attempt)
    promises = of_type(answers, Promise)
    if not enough(quorums.groups, promises):
        return None, answers
    return Ready(quorums, ballot, highest(promises)[1] or ABSENT, c.node.now), answers


def _why_unnamed(c: RequestContext, key: str, state: Register, first: FirstProposal) -> str | None:
    """The reason why `state` may contain a change without naming it, if there is one."""
    if first.version < _named_since(state):
        sometimes("a retry met a full list of names", key)
        return "so many other changes came in between that the key no longer shows whether this one was made"
    may_be_forgotten = c.node.proposer.forgetting.may_hide_change(first.at, first.deletion_counter)
    if may_be_forgotten and set(first.found).isdisjoint(state.recent):
        sometimes("a retry met a forgotten key", key)
        return "the change may have been made, and the key deleted and forgotten since"
    return None


def _named_since(state: Register) -> int:
    return state.named_since or max(state.version - RECENT_CHANGES + 1, 1)


def _apply(
    c: RequestContext,
    key: str,
    base: Register,
    attempts: dict[ChangeId, T | Failed] | None,
    decide: Decide[T],
) -> tuple[Register, T | Failed]:
    """The state to propose after `base`, and the result once it is chosen. It is `base` itself if that
    contains one of the earlier `attempts`, or the change does not apply: choosing it again makes either
    final."""
    if attempts:
        for name in base.recent:
            if name in attempts:
                sometimes("a refused change had been chosen", key)
                return base, attempts[name]
    decided = decide(base)
    if type(decided) is Failed:
        return base, decided
    state, result = decided
    if state is base or attempts is None:
        return state, result
    name = c.node.name, c.node.next_rid()
    attempts[name] = result
    c.node.proposer.attempts.add(name)
    wanted = [
        change for change in base.recent if change[0] != c.node.name or change in c.node.proposer.attempts
    ]
    recent, version, named_since = (*wanted, name), base.version + 1, _named_since(base)
    if len(recent) > (kept := min(NAMES_MAX, c.node.options.names_max)):
        recent, named_since = recent[-kept:], max(named_since, version - kept + 1)
    return replace(state, version=version, recent=recent, named_since=named_since), result


def _prepare(
    c: RequestContext, key: str, quorums: Quorums, attempt: int, expected_bytes: int = 0
) -> Procedure[tuple[Ballot, Answers]]:
    ballot = c.node.proposer.ballot()
    question = Prepare(c.node.next_rid(), quorums.epoch, key, ballot, c.uses_reserve)
    patience = c.node.response_times.patience(quorums.groups)
    own_bytes = len((c.node.proposer.own_state(key) or ABSENT).value or b"")
    if own_bytes > SMALL_BYTES:  # each promise carries the value
        expected_bytes = max(expected_bytes, own_bytes)
    timeout_nanos = min(patience << min(attempt, 8), PREPARE_NANOS_MAX) + allowance_nanos(expected_bytes)
    answers = yield Ask(quorums.groups, question, timeout_nanos=timeout_nanos)
    c.node.proposer.observe_refusals(answers)
    c.node.proposer.forgetting.hear_promises(of_type(answers, Promise))
    return ballot, answers


def _accept(
    c: RequestContext, key: str, quorums: Quorums, ballot: Ballot, state: Register, promise: Ballot
) -> Ask:
    return Ask(
        quorums.groups, Accept(c.node.next_rid(), quorums.epoch, key, ballot, state, promise, c.uses_reserve)
    )


def highest(promises: list[tuple[str, Promise]]) -> tuple[Ballot, Register | None]:
    """The highest ballot at which one of the acceptors has accepted a state, and that state."""
    latest: tuple[Ballot, Register | None] = (NO_BALLOT, None)
    for _, promise in promises:
        if promise.accepted > latest[0]:
            latest = promise.accepted, promise.state
    return latest


def _unserved(c: RequestContext, groups: tuple[Group, ...], answers: Answers) -> Failed:
    """The failure of a request that changed nothing."""
    for peer, unable in of_type(answers, Unable):
        code = unable.code if DEFINITE.get(unable.code) else "unavailable"
        return Failed(c.request_id, code, f"{peer} is unable to take part now")
    return unavailable(c, groups, [*of_type(answers, Promise), *of_type(answers, Queried)])


def _backoff(c: RequestContext, attempt: int) -> Procedure[None]:
    """No wait before the first retry: most often the ballot was merely out of date."""
    if attempt > 1:
        yield Sleep(c.node.rng.randrange(min(BACKOFF_NANOS << attempt, BACKOFF_NANOS_MAX)))
