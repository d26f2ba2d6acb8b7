"""Questions of anti-entropy between replicas (tags 120, 122, ... 128) and their answers (121, 123, ... 129).
All are idempotent, and concern only keys that both nodes keep.

Nodes of earlier releases do not know `splits` and `registers`: they omit them, and ignore them. So these come
last, with a default, and a question with a `splits` above 0 is only for nodes that have announced at least as
many.

`linearizable`: the question is about acceptors instead of data records. An earlier release ignores that too,
so a comparison only continues after a response with `Compared.bulk`.

`registers`: the question asks for the sums that stale reads need (data/stale.py); with `branches`, only what
the receiver's release supports (gossip/features.py)."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from stormcellar.store.core.messages.base import (
    BATCH_MAX,
    Ballot,
    Hash,
    Key,
    Natural,
    NodeName,
    PeerAnswer,
    PeerQuestion,
    Prefix,
)
from stormcellar.store.core.messages.records import Acceptor, DataRecord

FAN_OUT: Final = 64
"""The number of branches of a hash tree, and of the leaves of each branch."""
LEAVES: Final = FAN_OUT * FAN_OUT
BRANCHES_ASKED_MAX: Final = BATCH_MAX // FAN_OUT
SPLITS_MAX: Final = 8
"""A leaf has up to `2**SPLITS_MAX` slots."""

Branch = Annotated[int, Meta(ge=0, lt=FAN_OUT)]
Splits = Annotated[int, Meta(ge=0, le=SPLITS_MAX)]
Slot = Annotated[int, Meta(ge=0, lt=LEAVES << SPLITS_MAX)]
"""Each leaf has `2**splits` slots; slot `n` belongs to leaf `n % LEAVES`."""
Slots = Annotated[tuple[Slot, ...], Meta(max_length=BATCH_MAX)]
Entries = Annotated[tuple[tuple[Key, Hash], ...], Meta(max_length=BATCH_MAX)]
"""Keys, each with the digest of its record."""
Data = Annotated[tuple[tuple[Key, DataRecord | Acceptor], ...], Meta(max_length=BATCH_MAX)]


class Compare(PeerQuestion, frozen=True, tag=120):
    """Asks for the digests of `slots`; if empty, of the leaves of `branches`; if both are empty, of all
    branches."""

    branches: Annotated[tuple[Branch, ...], Meta(max_length=BRANCHES_ASKED_MAX)]
    slots: Slots = ()
    splits: Splits = 0
    registers: bool = False
    linearizable: bool = False


class Compared(PeerAnswer, frozen=True, tag=121):
    """`splits`: the most that the sender supports."""

    digests: Annotated[tuple[Hash, ...], Meta(max_length=BATCH_MAX)]
    splits: Splits = 0
    registers: bool = False
    one_lock_less: bool = False
    """The sender knows `Lock.unless_changed`."""
    streams: bool = False
    """The sender knows buckets of streams."""
    confirmed: Annotated[tuple[NodeName, ...], Meta(max_length=BATCH_MAX)] = ()
    """The owners that know them too, as far as the sender has learned."""
    revisions: bool = False
    """The sender knows revisions, expiry and watches of registers."""
    confirmed_revisions: Annotated[tuple[NodeName, ...], Meta(max_length=BATCH_MAX)] = ()
    """The owners that know these too."""
    bulk: bool = False
    """The sender knows `PrepareMany`, `AcceptMany` and the repair of acceptors."""
    confirmed_bulk: Annotated[tuple[NodeName, ...], Meta(max_length=BATCH_MAX)] = ()
    is_full: bool = False
    """The sender's disk is full, so it only takes records that replace one which is at least as large."""


class Itemize(PeerQuestion, frozen=True, tag=122):
    """Asks for the keys in `slots`, after the key `after`, in the order of (slot, key). Only earlier releases
    set `registers`, which is declined."""

    slots: Slots
    after: Prefix
    splits: Splits = 0
    registers: bool = False
    linearizable: bool = False


class Itemized(PeerAnswer, frozen=True, tag=123):
    """`more`: there are keys after the last of these."""

    entries: Entries
    more: bool


class Obtain(PeerQuestion, frozen=True, tag=124):
    """Asks for the data of `keys`."""

    keys: Annotated[tuple[Key, ...], Meta(min_length=1, max_length=BATCH_MAX)]
    linearizable: bool = False


class Obtained(PeerAnswer, frozen=True, tag=125):
    """The data of the first `covered` keys of the question. Missing data records and damaged records are left
    out, whereas an acceptor without a record is included."""

    data: Data
    covered: Annotated[int, Meta(ge=1, le=BATCH_MAX)]


class Merge(PeerQuestion, frozen=True, tag=126):
    """Asks the receiver to merge `data` into its own."""

    data: Data


class Merged(PeerAnswer, frozen=True, tag=127):
    """The data are durable; `changed` keys differed, and the sender could not take those in `refused`."""

    changed: Natural
    refused: Annotated[tuple[Key, ...], Meta(max_length=BATCH_MAX)] = ()
    skipped: Natural = 0
    """So many of the last records have to be sent again, because those that they replace are large."""
    no_room: Natural = 0
    """So many records were left out, because the sender's disk is full."""


class Settle(PeerQuestion, frozen=True, tag=128):
    """Asks whether the receiver has held exactly the tombstones `entries`, durably, for their grace. Once all
    replicas have confirmed, `forget` asks to drop those that it still holds exactly.

    Or asks whether the receiver holds exactly the deleted `registers`, each accepted at the given ballot, or
    nothing for them. A node that does not know this field answers for no entries."""

    entries: Entries
    forget: bool
    registers: Annotated[tuple[tuple[Key, Ballot], ...], Meta(max_length=BATCH_MAX)] = ()


class Settled(PeerAnswer, frozen=True, tag=129):
    """For each of the entries, whether the sender holds it (held it, if it was to be dropped)."""

    held: Annotated[tuple[bool, ...], Meta(max_length=BATCH_MAX)]


RepairQuestion = Compare | Itemize | Obtain | Merge | Settle
RepairAnswer = Compared | Itemized | Obtained | Merged | Settled

REPAIR_ANSWERED_BY: Final[dict[type, type[RepairAnswer]]] = {
    Compare: Compared,
    Itemize: Itemized,
    Obtain: Obtained,
    Merge: Merged,
    Settle: Settled,
}
