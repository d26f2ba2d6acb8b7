"""Questions of coordinators to replicas (tags 40 to 54, 142, 143, 151, 153) and their answers (55 to 69,
144, 152, 154)."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Meta

from stormcellar.store.core.messages.base import (
    BATCH_MAX,
    NO_BALLOT,
    TIMEOUT_MS_MAX,
    Ballot,
    ChangeId,
    Context,
    Key,
    Message,
    Natural,
    PeerAnswer,
    PeerQuestion,
    Prefix,
    Value,
)
from stormcellar.store.core.messages.client import (
    TRANSACTION_MAX,
    Cas,
    Delete,
    Done,
    Failed,
    FoundCount,
    Increment,
    Put,
    Transact,
    Transacted,
)
from stormcellar.store.core.messages.records import DataRecord, Register
from stormcellar.store.core.messages.repair import REPAIR_ANSWERED_BY, RepairAnswer, RepairQuestion


class Fetch(PeerQuestion, frozen=True, tag=40):
    """Asks for the data record of `key`."""

    key: Key


class Fetched(PeerAnswer, frozen=True, tag=55):
    record: DataRecord | None


class Store(PeerQuestion, frozen=True, tag=41):
    """Asks the receiver to merge `record` into its own. `target` not empty: the receiver is not a replica,
    and keeps it as a hint for `target`. `bytes_max` not 0: a client's write, refused if the receiver's record
    is of another kind, or would grow beyond that size. `since_ms`: the time since which the sender has had
    the record, for store/core/data/age.py."""

    key: Key
    record: DataRecord
    target: Annotated[str, Meta(max_length=64)] = ""
    bytes_max: Natural = 0
    since_ms: Natural = 0


class Stored(PeerAnswer, frozen=True, tag=56):
    """The record is durable."""


class Assign(Message, frozen=True, tag=45):
    """Replaces the siblings that `context` covers by `value` (None: by nothing)."""

    context: Context
    value: Value | None


class Add(Message, frozen=True, tag=46):
    """Adds `by`, of either sign, to a counter."""

    by: int


class AddRemove(Message, frozen=True, tag=47):
    """Adds elements to a set, and removes the additions of others that the replica has seen. An element in
    both stays."""

    add: Annotated[tuple[Value, ...], Meta(max_length=BATCH_MAX)]
    remove: Annotated[tuple[Value, ...], Meta(max_length=BATCH_MAX)]


Edit = Assign | Add | AddRemove
"""A change that only a replica can make, because its effect depends on the replica's record and is counted in
the replica's own events."""


class Update(PeerQuestion, frozen=True, tag=42):
    """Asks the receiver to merge `seen` into its record and then make one edit. The answer has the resulting
    record, which the coordinator sends to the other replicas.

    Repeated with the same `rid` and `session`, it is carried out once. A session ends with the replica's
    process; for an unknown one, the replica does nothing and answers with a new `Session`. `since_ms` is as
    in `Store`."""

    key: Key
    edit: Edit
    session: Natural
    seen: DataRecord | None
    bytes_max: Natural
    since_ms: Natural = 0


class Updated(PeerAnswer, frozen=True, tag=57):
    record: DataRecord


class Session(PeerAnswer, frozen=True, tag=66):
    """Nothing was done for this question, which may be repeated in `session`."""

    session: Natural


class Query(PeerQuestion, frozen=True, tag=48):
    """Asks an acceptor for its accepted state, without a promise; and for those of `others` at the same
    moment."""

    key: Key
    others: Annotated[tuple[Key, ...], Meta(max_length=TRANSACTION_MAX)] = ()


class Queried(PeerAnswer, frozen=True, tag=59):
    """`others` is empty if they are large, or the sender is of an earlier release. forgetting.py explains
    `drops`."""

    accepted: Ballot
    state: Register | None
    others: Annotated[tuple[tuple[Ballot, Register | None], ...], Meta(max_length=TRANSACTION_MAX)] = ()
    drops: Natural = 0


class List(PeerQuestion, frozen=True, tag=43):
    """Asks for the receiver's keys that begin with `prefix`, after `after`: of registers if `linearizable`,
    else of data records; and for their `contents`."""

    prefix: Prefix
    after: Prefix
    limit: Annotated[int, Meta(ge=1, le=BATCH_MAX)]
    linearizable: bool
    contents: bool = False


class Listed(PeerAnswer, frozen=True, tag=58):
    """`keys` in order; `more`: there are keys after the last of these. `contents`: for each key the answer to
    a Fetch or Query, without a `rid`, and of a register not its history; None if the key must be read
    alone."""

    keys: Annotated[tuple[Key, ...], Meta(max_length=BATCH_MAX)]
    more: bool
    examined: Natural
    absent: Annotated[tuple[Ballot | None, ...], Meta(max_length=BATCH_MAX)] = ()
    """Only sent by earlier releases."""
    contents: Annotated[tuple[Fetched | Queried | None, ...], Meta(max_length=BATCH_MAX)] = ()


class Prepare(PeerQuestion, frozen=True, tag=49):
    key: Key
    ballot: Ballot
    uses_reserve: bool = False


class Promise(PeerAnswer, frozen=True, tag=60):
    """forgetting.py explains the last two fields."""

    accepted: Ballot
    state: Register | None
    forgotten_counter: Natural = 0
    drops: Natural = 0


class Accept(PeerQuestion, frozen=True, tag=50):
    """An acceptor that accepts also promises the ballot `promise`, not below `ballot`, so that the proposer's
    next change needs no Prepare (Rystsov 2018, section 2.2.1, "one-round-trip optimization")."""

    key: Key
    ballot: Ballot
    state: Register
    promise: Ballot
    uses_reserve: bool = False


class Accepted(PeerAnswer, frozen=True, tag=61):
    """The state is accepted durably."""


class BallotRefused(PeerAnswer, frozen=True, tag=62):
    """The acceptor has promised or accepted the ballot `promised`, which is not below that of the
    question."""

    promised: Ballot


class PrepareMany(PeerQuestion, frozen=True, tag=142):
    """A `Prepare` for each of the keys, to which only acceptors without a state agree."""

    keys: Annotated[tuple[Key, ...], Meta(max_length=BATCH_MAX)]
    ballot: Ballot


class AcceptMany(PeerQuestion, frozen=True, tag=143):
    """An `Accept` for each of the keys."""

    states: Annotated[tuple[tuple[Key, Register], ...], Meta(max_length=BATCH_MAX)]
    ballot: Ballot
    promise: Ballot


class Voted(PeerAnswer, frozen=True, tag=144):
    """For each key, whether its acceptor has durably agreed. `promised`: the highest of their promises."""

    agrees: Annotated[tuple[bool, ...], Meta(max_length=BATCH_MAX)]
    promised: Ballot


Outcome = Literal["committed", "over", "undecided"]
"""`over`: the transaction will not commit any more; or it has, and holds no locks."""


class Inquire(PeerQuestion, frozen=True, tag=52):
    """Asks the coordinator of a two-phase commit for the transaction's outcome."""

    transaction: ChangeId


class Informed(PeerAnswer, frozen=True, tag=67):
    outcome: Outcome


class Stale(PeerAnswer, frozen=True, tag=63):
    """The sender's layout is of `epoch`, and it does nothing for a question of another. If the epochs are
    equal, it does not serve in that layout. `has`: it holds the record of a `Store`, perhaps by an earlier
    copy of the question."""

    epoch: Natural
    has: bool = False


class Unable(PeerAnswer, frozen=True, tag=64):
    """The sender cannot carry out the question now, and has not done so. `code` is a definite one of
    `DEFINITE`, such as `overloaded` or `disk-full`."""

    code: Annotated[str, Meta(max_length=32)]
    text: Annotated[str, Meta(max_length=300)] = ""


Families = Literal["both", "data", "registers"]


class Pull(PeerQuestion, frozen=True, tag=51):
    """Asks an old owner for its records of the keys that the sender gains by the layout of `epoch`, after the
    key `after`. `limit`: the most keys of each family to examine. Earlier releases ask for and send both
    `families`."""

    after: Prefix
    limit: Annotated[int, Meta(ge=1, le=BATCH_MAX)]
    families: Families = "both"


class Pulled(PeerAnswer, frozen=True, tag=65):
    """`data` and the keys of acceptors (`registers`), both in order and up to the key `through`; `more`:
    there may be keys after that. `floor`: the promise of the sender's acceptors without a record, which the
    receiver must make, too."""

    data: Annotated[tuple[tuple[Key, DataRecord], ...], Meta(max_length=BATCH_MAX)]
    registers: Annotated[tuple[Key, ...], Meta(max_length=BATCH_MAX)]
    through: Prefix
    more: bool
    floor: Ballot = NO_BALLOT
    examined: Natural = 0
    total: Natural = 0
    """The sender has examined so many records for this page, and has so many in all; 0: not known."""
    rows: Annotated[tuple[bytes, ...], Meta(max_length=BATCH_MAX)] = ()
    """For each of the `registers` its encoded acceptor, or no bytes if that has to be asked for separately.
    Earlier releases send no rows."""


class Holds(PeerQuestion, frozen=True, tag=151):
    """Asks an owner whether it has durably accepted each register at this ballot or a later one. With
    `or_promised`, a promise is enough. Earlier releases do not know it."""

    registers: Annotated[tuple[tuple[Key, Ballot], ...], Meta(max_length=BATCH_MAX)]
    or_promised: bool


class Held(PeerAnswer, frozen=True, tag=152):
    held: Annotated[tuple[bool, ...], Meta(max_length=BATCH_MAX)]


ForwardedWork = Put | Cas | Delete | Increment | Transact | bytes
ForwardedOutcome = Done | FoundCount | Transacted | Failed | bytes
"""Bytes are the commands and responses of a front end, in its own format."""


class Forward(PeerQuestion, frozen=True, tag=153):
    """Asks a key's owner to do `work` for the instance `instance_id`, whatever its epoch, but only in that
    `session`. Without work, it only asks for the session. Earlier releases do not know it."""

    instance_id: Natural
    session: Natural
    timeout_ms: Annotated[int, Meta(ge=1, le=TIMEOUT_MS_MAX)]
    work: ForwardedWork | None


class Forwarded(PeerAnswer, frozen=True, tag=154):
    """Without an `outcome`, the work is still in progress, unless it was meant for another session."""

    session: Natural
    outcome: ForwardedOutcome | None


RegisterQuestion = Forward | Holds | Query | Prepare | Accept | PrepareMany | AcceptMany | Inquire
Question = Fetch | Store | Update | List | RegisterQuestion | Pull | RepairQuestion
DataAnswer = Fetched | Stored | Updated | Session | Listed | Pulled
RegisterAnswer = Forwarded | Held | Queried | Promise | Accepted | Voted | BallotRefused | Informed
Answer = DataAnswer | RegisterAnswer | RepairAnswer | Stale | Unable


class Traced(Message, frozen=True, tag=130):
    """`message` with the trace context of the question: that in which it is asked, or which it answers."""

    traceparent: Annotated[str, Meta(max_length=64)]
    message: Question | Answer


ANSWERED_BY: Final[dict[type, type[Answer]]] = {
    Fetch: Fetched,
    Store: Stored,
    Update: Updated,
    List: Listed,
    Query: Queried,
    Prepare: Promise,
    Accept: Accepted,
    PrepareMany: Voted,
    AcceptMany: Voted,
    Inquire: Informed,
    Pull: Pulled,
    Holds: Held,
    Forward: Forwarded,
    **REPAIR_ANSWERED_BY,
}
"""The expected answer to each question. `BallotRefused` may answer Prepare and Accept instead, `Session` an
Update, `Stale` and `Unable` any."""

AGAIN: Final = frozenset(ANSWERED_BY) - {Prepare, PrepareMany}
"""Idempotent questions, which may be repeated if no answer comes. Not Prepare: a ballot is promised only
once."""
