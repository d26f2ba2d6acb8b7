"""Copies the chosen states of registers to a new owner, many in each message.

If a majority of the old owners has accepted the same ballot, its state is chosen, so the new owner can store
it without a round of Paxos. Below, A is a key's old preference list, B is its new one, and e is the last
stable epoch. docs/design/ownership.md explains the barrier between epochs.

Before stable(e + 2) begins, each new owner gets the names of all registers from a majority of A, and asks a
majority of A for those acceptors, a page at a time. If B is smaller than A, all nodes of B do so. Usually the
acceptors have accepted the same ballot *b*. The new owner then *copies* that state, unless it has a later
one, together with the highest of their promises. This is safe for three reasons:

- *No chosen state is lost.* Because of the barrier, *b* is at least the last ballot that was chosen in epoch
  e, and a majority of A has that one or a later one. For each such node that B lacks, it has a new owner with
  a copy, so the same holds for a majority of B.
- *No promise is lost.* A ballot that was prepared in epoch e has been promised by one of the acceptors that
  were asked, and so by each new owner. This is needed even for a register without a state, because an old
  owner that is away may have accepted one at that ballot.
- *The copy breaks no promise that matters.* The new owner stores it even if it has promised a ballot above
  *b*. But that ballot is from epoch e + 1 or earlier, so its proposer also needs a majority of A, where it
  finds *b* or a later state.

If A has an even number of nodes, exactly half of them do as well as a majority. The three reasons only need
them to share a node with every majority, which promises and acceptances come from, and a state that they have
all accepted is then found by every later ballot (Howard, Malkhi and Spiegelman, *Flexible Paxos*, 2016). So a
key with two replicas can still move after it has lost one.

If no majority has the same ballot, for example during a change, nothing is copied, because copies of a state
that was never chosen could look like a majority of B. The state is then *chosen again*, by an identity change
with the joint quorums and the new owner. The same happens if the old owners still run release 0.6.0. Several
details matter:

- A copy ignores the floor, so a late one could bring back a key that has been deleted and forgotten
  meanwhile. A new owner therefore lets nobody forget a register while it moves.
- A node that regains a key may still have its old acceptor, whose value may since have been deleted and
  forgotten. So when the node enters the joint epoch, it stores a bound above all of its promises. From then
  on it only promises higher ballots, and treats acceptors below the bound as empty. It drops them before it
  pulls any data.
- Forgotten registers are covered by the floor. Each page that a new owner pulls carries the sender's floor,
  and the new owner raises its own floor to that.
- An acceptor that is repaired is restored at a ballot that enough others have promised. Those others share a
  node with every majority that does not include the damaged acceptor.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.data.record import RECORD_BYTES_MAX
from stormcellar.store.core.journal import size_of
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import VALUE_BYTES_MAX, Acceptor, Obtain, Obtained
from stormcellar.store.core.options import SECOND
from stormcellar.store.core.pages import allowance_nanos, rest
from stormcellar.store.core.procedure import Ask, Group, Linger, Procedure, of_type
from stormcellar.store.core.replica import Replica
from stormcellar.store.core.reserve import MoveAllowance, register_growth

ANSWER_NANOS: Final = 1 * SECOND + allowance_nanos(RECORD_BYTES_MAX)


@dataclass(slots=True)
class Copied:
    """`bytes`: the size of the copied states. `left`: the other keys, each with the size to expect. `silent`:
    the witnesses that have failed to answer. `without_room`: the keys that this node's full disk cannot
    take, which are not `left`."""

    bytes: int = 0
    left: dict[str, int] = field(default_factory=dict)
    silent: set[str] = field(default_factory=set)
    without_room: list[str] = field(default_factory=list)


def copy_chosen(
    node: NodeContext, replica: Replica, allowance: MoveAllowance, witnesses: Group, keys: Sequence[str]
) -> Procedure[Copied]:
    """Copies those of `keys` on which enough `witnesses` agree. These must be old owners of all the keys in
    the present layout, and their `need` must be at least half of the old owners."""
    epoch, copied = node.epoch, Copied()
    while keys and node.epoch == epoch and node.write_refusal(uses_reserve=True) is None:
        question = Obtain(node.next_rid(), epoch, tuple(keys), linearizable=True)
        peers = tuple([peer for peer in witnesses.peers if peer not in copied.silent])
        replies = yield Ask((Group(peers, 1),), question, timeout_nanos=ANSWER_NANOS)
        replies += yield Linger(ANSWER_NANOS)
        answers = of_type(replies, Obtained)
        copied.silent.update(set(peers) - {peer for peer, _ in answers})
        if len(answers) < witnesses.need or node.epoch != epoch:
            break
        covered = min([answer.covered for _, answer in answers])
        reports = [dict(answer.data) for _, answer in answers]
        for key in keys[:covered]:
            # A damaged acceptor is missing, and so are all those of an earlier release.
            acceptors = [record for report in reports if type(record := report.get(key)) is Acceptor]
            chosen = chosen_among(acceptors, witnesses.need)
            if chosen is None or not _learn(replica, allowance, key, chosen, copied):
                copied.left[key] = max(map(size_of, acceptors), default=VALUE_BYTES_MAX)
        keys = keys[covered:]
        if keys:
            yield from rest(node)
    copied.left |= dict.fromkeys(keys, VALUE_BYTES_MAX)
    return copied


def chosen_among(acceptors: list[Acceptor], need: int) -> Acceptor | None:
    """The state that `need` of the acceptors have accepted, with the highest of all their promises."""
    ballots = [acceptor.accepted for acceptor in acceptors]
    for acceptor in acceptors:
        if ballots.count(acceptor.accepted) >= need:
            return Acceptor(max([other.promised for other in acceptors]), acceptor.accepted, acceptor.state)
    return None


def _learn(replica: Replica, allowance: MoveAllowance, key: str, chosen: Acceptor, copied: Copied) -> bool:
    """False if this node's own acceptor is damaged."""
    try:
        if allowance.admits(lambda: register_growth(key, replica.acceptor(key), chosen)):
            replica.learn(key, chosen)
            copied.bytes += size_of(chosen)
        else:
            copied.without_room.append(key)
    except DamagedRecord:
        return False
    return True
