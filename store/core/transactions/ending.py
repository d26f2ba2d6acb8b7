"""The end of a transaction. Any node may take each step, at any time and repeatedly:

1. `settle` the first key: commit or abort there. From then on its register has the outcome.
2. Release the other keys, as the first one says.
3. Remove the transaction's entry in `committed` from the first key.

The coordinator takes these steps after its decision, even if it has restarted since. Replicas take them for
locks that are older than 500 ms. A change that runs into a lock takes the first step, and then releases its
own key. An operator's decision is the first step too.

A register that has a lock or an entry does not count as deleted. A register with both its old and its new
value must fit into a message, which is the reason for the limits of a transaction. For the same reason, a
first key takes no new lock while its entries might grow too large.

*By consensus.* A change that has waited 250 ms for a lock asks the transaction's coordinator (`Inquire`). It
only aborts the transaction if the coordinator does not respond, or is no longer working on it, so a
transaction is not aborted merely for being slow. After 5 seconds, however, the change aborts any transaction
that it meets. That is because a coordinator may be cut off from another key, and because other transactions
might always come first.

*In two phases.* Whoever finds the first key locked asks the coordinator, and settles the first key according
to its response *before* any other key is released or read. Otherwise, if the coordinator were lost after its
response, half of the transaction might remain, or a value that had been read might be lost. If the
coordinator does not respond, the transaction is *in doubt*, and reads and changes of its keys fail with
`locked`.

A coordinator that returns ends all the transactions in its journal. For all others, it responds that they are
over, which is known as presumed abort. A coordinator that has lost its data does not respond for transactions
from before that loss. A record is removed from the journal once no key has its lock.

While the coordinator does not respond, an operator can end a transaction in doubt with `kv resolve`. That can
only commit a transaction that holds all of its keys, which is always the case if its coordinator could have
decided to commit. When the coordinator returns, it follows the operator, even if it has told its client
otherwise. `kv resolve` refuses a transaction that commits by consensus, because its coordinator would mistake
someone else's commit for an abort, and would try again.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, Literal

from msgspec.structs import replace

from stormcellar.marks import sometimes
from stormcellar.store.core.caspaxos import change_state, owners, read_state
from stormcellar.store.core.component import RequestContext
from stormcellar.store.core.journal import SMALL_BYTES
from stormcellar.store.core.messages import (
    VALUE_BYTES_MAX,
    ChangeId,
    Committed,
    Failed,
    Informed,
    Inquire,
    Lock,
    Outcome,
    Register,
)
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.pages import WINDOW_BYTES, allowance_nanos
from stormcellar.store.core.procedure import KeyLock, Procedure, ask
from stormcellar.store.core.replica import ACCEPTOR
from stormcellar.store.core.reserve import with_reserve
from stormcellar.store.core.windows import all_succeed, within

INQUIRE_NANOS: Final = 250 * MS
"""The time that a coordinator has to answer."""
PATIENCE_NANOS: Final = 250 * MS
"""A change that has waited for so long asks the coordinator of a transaction by consensus whether it is still
at work, and aborts the transaction if not."""
WORK_NANOS: Final = 5 * SECOND
"""A change that has waited for so long aborts it anyway: perhaps its coordinator cannot reach another key, or
others always come first."""
STEP_NANOS: Final = 5 * SECOND
"""The time after which `end` gives up if it does not advance."""


def is_held(state: Register, transaction: ChangeId) -> bool:
    return state.lock is not None and state.lock.transaction == transaction


def holders(key: str, state: Register) -> list[Lock]:
    """The transactions that hold `key` or, as their first one, may still hold others. Without values."""
    locks = [Lock(done.transaction, "consensus", (key, *done.keys), False, None) for done in state.committed]
    return locks if state.lock is None else [replace(state.lock, after=None), *locks]


def finished(key: str, state: Register, committed: Mapping[ChangeId, bool]) -> Register:
    """The state of `key` without its lock, if there is one. `committed`: whether the transaction has."""
    lock = state.lock
    if lock is None:
        return state
    value, entries = state.value, state.committed
    if committed.get(lock.transaction):
        value = lock.after if lock.writes else value
        if lock.writes:
            state = replace(state, revision=lock.revision, expires_ms=lock.expires_ms)
        if key == lock.keys[0]:
            entries = (*entries, Committed(lock.transaction, lock.keys[1:]))
    return replace(state, value=value, lock=None, committed=entries)


# The outcome ---------------------------------------------------------------------------------------------


def outcome(c: RequestContext, lock: Lock) -> Procedure[Outcome | Literal["in-doubt"] | Failed]:
    """The outcome at a moment after `lock` was seen. Writes nothing, unless only the coordinator knows of the
    commit: if that were lost, an operator might abort what has been read."""
    c = with_reserve(c)
    known = yield from _ask_first_key(c, lock)
    if known != "undecided" or lock.way == "consensus":
        return known
    sometimes("a read asked a coordinator for its decision", lock.keys[0])
    answer = yield from inquire(c, lock.transaction)
    return (yield from decide(c, lock, True)) if answer == "committed" else answer or "in-doubt"


def _ask_first_key(c: RequestContext, lock: Lock) -> Procedure[Outcome | Failed]:
    state = yield from read_state(c, lock.keys[0], owners(c, lock.keys[0]))
    return state if isinstance(state, Failed) else _outcome_by(state, lock)


def _outcome_by(state: Register, lock: Lock) -> Outcome:
    """The outcome by the `state` of the first key."""
    if is_held(state, lock.transaction) or state.recent[-1:] == (lock.unless_changed,):
        return "undecided"
    return "committed" if any(lock.transaction == done.transaction for done in state.committed) else "over"


def inquire(c: RequestContext, transaction: ChangeId, allowance: int = 0) -> Procedure[Outcome | None]:
    """The coordinator's answer; None without one in time."""
    question = Inquire(c.node.next_rid(), c.node.epoch, transaction)
    answer: Informed | None = yield from ask(transaction[0], question, INQUIRE_NANOS + allowance)
    return None if answer is None else answer.outcome


# The steps -----------------------------------------------------------------------------------------------


def settle(c: RequestContext, lock: Lock, waited: int = PATIENCE_NANOS) -> Procedure[Outcome | Failed]:
    """Decide at the first key, if this node may do so after it has `waited`."""
    first = yield from read_state(c, lock.keys[0], owners(c, lock.keys[0]))
    if isinstance(first, Failed):
        return first
    known = _outcome_by(first, lock)
    if known != "undecided":
        return known
    decision: Outcome | None = "over"
    if lock.way == "two-phase":
        decision = yield from inquire(c, lock.transaction)
    elif c.node.alive(lock.transaction[0]) and waited < WORK_NANOS:
        if waited < PATIENCE_NANOS:
            return known
        sometimes("a change waited long for a transaction", lock.keys[0])
        size = len(first.value or b"")  # the response may queue behind values like this one
        allowance = allowance_nanos(2 * size) if size > SMALL_BYTES else 0
        decision = (yield from inquire(c, lock.transaction, allowance)) or "over"
    if decision is None or decision == "undecided":
        return known
    return (yield from decide(c, lock, decision == "committed"))


def decide(c: RequestContext, lock: Lock, commits: bool) -> Procedure[Outcome | Failed]:
    """Commit or abort at the first key, unless that has been done. Returns the outcome.

    If the transaction has not locked that key, any counted change there aborts it."""
    first = lock.keys[0]

    def decided(state: Register) -> tuple[Register, Outcome]:
        known = _outcome_by(state, lock)
        if known != "undecided":
            return state, known
        if not is_held(state, lock.transaction):
            if not commits:
                sometimes("a transaction was aborted before it locked its first key", first)
                return replace(state), "over"
            if state.lock is not None:  # the coordinator has seen it, and knows that this one has committed
                state = finished(first, state, {state.lock.transaction: True})
            state = replace(state, lock=lock)
        return finished(first, state, {lock.transaction: commits}), "committed" if commits else "over"

    return (yield from change_state(c, first, owners(c, first), decided))


def end_allowance_nanos(lock: Lock) -> int:
    """The further time that `end` may need if the keys of `lock` do not fit into one window. Each value
    travels twice."""
    return allowance_nanos(2 * max(0, (len(lock.keys) - 1) * VALUE_BYTES_MAX - WINDOW_BYTES))


def end(
    c: RequestContext, lock: Lock, others: Sequence[str], known: Outcome = "undecided"
) -> Procedure[bool]:
    """All steps; without the first one, if the outcome is `known`, and without the last one, if `lock` is not
    that of the first key, which names all keys. `others`: the other keys that the transaction may hold. False
    if it may still hold one."""
    c = with_reserve(c)
    settled = (yield from within(c, STEP_NANOS, lambda c: settle(c, lock))) if known == "undecided" else known
    if isinstance(settled, Failed) or settled == "undecided":
        return False
    committed = settled == "committed"

    def free(c: RequestContext, key: str) -> Procedure[bool]:
        yield KeyLock(key)

        def freed(state: Register) -> tuple[Register, None]:
            if is_held(state, lock.transaction):
                return finished(key, state, {lock.transaction: committed}), None
            rest = tuple([done for done in state.committed if done.transaction != lock.transaction])
            return (state if rest == state.committed else replace(state, committed=rest)), None

        if known == "undecided" and c.node.journal.is_large(ACCEPTOR + key):
            # The key may be free already, and a ballot would store its value again on each replica.
            latest = yield from read_state(c, key, owners(c, key))
            if isinstance(latest, Register) and freed(latest)[0] is latest:
                return True
        return (yield from change_state(c, key, owners(c, key), freed, repeatable=True)) is None

    if not (yield from all_succeed(c, others, STEP_NANOS, free)):
        return False
    if committed and len(lock.keys) > 1:
        return (yield from all_succeed(c, lock.keys[:1], STEP_NANOS, free))
    return True
