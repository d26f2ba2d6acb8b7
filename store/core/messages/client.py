"""Clients' requests (tags 10 to 24, 38 and 140) and the responses (25 to 37, 39 and 141)."""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal, final

from msgspec import Meta
from msgspec.structs import force_setattr

from stormcellar.store.core.messages.base import (
    BATCH_MAX,
    NAME_CHARS_MAX,
    TIMEOUT_MS_MAX,
    TTL_MS_MAX,
    ClientResponse,
    Context,
    Key,
    LevelSpec,
    Message,
    Natural,
    NodeName,
    Prefix,
    Value,
    Where,
)
from stormcellar.store.core.messages.layout import BUCKETS_MAX, Layout


class Get(Message, frozen=True, tag=10):
    """`stale_ms` not 0: one replica may answer alone, at level linearizable, with a value that was the newest
    one within this time. `revisions`: asks for `Found.revision`."""

    key: Key
    level: LevelSpec
    stale_ms: Natural = 0
    revisions: bool = False


class Put(Message, frozen=True, tag=11):
    """`ttl_ms`: the lifetime of the value, 0 for no limit (last-write-wins buckets only). `context`: that of
    the latest read (buckets with siblings only); the write replaces the versions in it and no others."""

    key: Key
    value: Value
    level: LevelSpec
    ttl_ms: Annotated[int, Meta(ge=0, le=TTL_MS_MAX)] = 0
    context: Context = b""


class Cas(Message, frozen=True, tag=12):
    """Sets `key` to `value` if it holds `expect` (None: if it is absent). Linearizable level only."""

    key: Key
    expect: Value | None
    value: Value
    level: LevelSpec


class Delete(Message, frozen=True, tag=13):
    key: Key
    level: LevelSpec
    context: Context = b""


class Status(Message, frozen=True, tag=14):
    """Asks one node for its state and counters."""


TRANSACTION_MAX: Final = 100
"""The most accesses of a transaction."""
TRANSACTION_KEYS_BYTES_MAX: Final = 16 << 10
"""The largest size of all its keys together."""

COUNT_MAX: Final = 1 << 52
"""The most that one replica adds to a counter, or subtracts, in total: sums of many stay below 2**63."""


class Increment(Message, frozen=True, tag=16):
    """Adds `by` (of either sign) to a counter. At level linearizable it adds to the decimal number in a
    value, and the response is a `FoundCount`. `or_linearizable`: that level applies instead if the key's
    bucket is of kind lww."""

    key: Key
    by: Annotated[int, Meta(ge=-COUNT_MAX, le=COUNT_MAX)]
    level: LevelSpec
    or_linearizable: bool = False


class ChangeElements(Message, frozen=True, tag=17):
    """Adds elements to a set and removes others; of an element in both, the addition stays."""

    key: Key
    add: Annotated[tuple[Value, ...], Meta(max_length=BATCH_MAX)]
    remove: Annotated[tuple[Value, ...], Meta(max_length=BATCH_MAX)]
    level: LevelSpec


class ChangeFields(Message, frozen=True, tag=18):
    """Sets fields of a map; None removes one."""

    key: Key
    fields: Annotated[dict[str, Value | None], Meta(max_length=BATCH_MAX)]
    level: LevelSpec


class MultiGet(Message, frozen=True, tag=19):
    """Reads several keys, each as a Get would: no snapshot."""

    keys: Annotated[tuple[Key, ...], Meta(min_length=1, max_length=BATCH_MAX)]
    level: LevelSpec


class Scan(Message, frozen=True, tag=20):
    """Reads the keys that begin with `prefix`, in order, after `after` (empty: from the first), of all
    shards. Each is read at `level`; together they are no snapshot. `resumes`: the client understands
    `Scanned.through`. `before` not empty: only keys below it; earlier releases ignore that. `revisions` is as
    for `Get`. `without`: the names of buckets whose keys are left out, so that their replicas need not
    respond."""

    prefix: Prefix
    after: Prefix
    limit: Annotated[int, Meta(ge=1, le=BATCH_MAX)]
    level: LevelSpec
    resumes: bool = False
    before: Prefix = ""
    revisions: bool = False
    without: Annotated[tuple[NodeName, ...], Meta(max_length=BUCKETS_MAX)] = ()


WAIT_MS_MAX: Final = 30_000


class Watch(Message, frozen=True, tag=38):
    """Waits up to `wait_ms` until a linearizable key that begins with `prefix`, or is `exact`ly that, may
    have changed since the response that had this `cursor` (empty at first). Only keys above `after` count."""

    prefix: Prefix
    exact: bool
    after: Prefix
    cursor: Value
    wait_ms: Annotated[int, Meta(ge=0, le=WAIT_MS_MAX)]


class Locate(Message, frozen=True, tag=21):
    """Asks for the layout and the nodes' addresses, by which a client finds a coordinator that owns a key."""


class Inspect(Message, frozen=True, tag=23):
    """Asks for the copies of `key` on all replicas, to see whether they are equal. Linearizable data are
    separate from the others, so `linearizable` chooses between them. Large copies do not fit into one
    response, so `only` can name the one replica whose copy it is to have."""

    key: Key
    linearizable: bool = False
    only: Annotated[str, Meta(max_length=NAME_CHARS_MAX)] = ""


class Admin(Message, frozen=True, tag=22):
    """An operator's request:

    action   arguments
    join     node, birth, address      a node that owns nothing becomes an owner
    leave    node                      the node hands over its data and is removed; also for a dead node, or
                                       one that is joining
    replace  node, by, birth, address  a node that owns nothing takes over from a dead owner
    bucket   bucket, n, conflict       a new bucket
    abandon  node                      the receiver stops waiting for the keys that only this node had
    loaded                             a cluster that awaits a load begins to serve its clients
    repair                             compare and repair now all data that the node shares with others, and
                                       answer when done
    scrub                              read now all records of the node, and repair damaged ones
    holdings level, after              a page of the node's own keys with digests, as a Report
    revisions  above                   every later write gets a higher revision; open to all clients
    """

    action: Annotated[str, Meta(max_length=32)]
    arguments: Annotated[dict[str, str], Meta(max_length=16)] = {}  # noqa: RUF012


Verb = Literal[
    "read",
    "write",
    "append",
    "expect",
    "event",
    "version",
    "revision",
    "stat",
    "ttl",
    "incr",
    "delete",
    "absent",
]
READING_VERBS: Final = frozenset({"read", "expect", "version", "revision"})
"""The verbs that never change a key."""
_WITHOUT_VALUE: Final = {"delete": "write", "absent": "expect"}


class Access(Message, frozen=True):
    """One step of a transaction on a linearizable key:

    verb      value
    read      None
    write     the new value, which does not expire; None deletes the key
    append    bytes that are added to the end of the value; an absent key counts as empty
    expect    the value that the key must hold, None if it must be absent; otherwise nothing is changed
    event     an event in JSON that is added to the end of a stream; the answer has its version
    version   the number of events that the stream must have; otherwise nothing is changed
    revision  the revision that the key must have, 0 if it must be absent; otherwise nothing is changed
    stat      None; the answer has the key's revision after the steps so far
    ttl       the milliseconds after which the key expires, 0 for never; the key must exist
    incr      a number that is added to the number in the value; the answer has the sum

    Numbers are decimal, as b"5". "delete" and "absent" stand for a write and an expect of None.
    """

    verb: Verb
    key: Key
    value: Value | None = None

    def __post_init__(self) -> None:
        """The verbs "delete" and "absent" are never sent, as earlier releases do not know them."""
        if self.verb in _WITHOUT_VALUE:
            if self.value is not None:
                raise ValueError(f"{self.verb!r} takes no value")
            force_setattr(self, "verb", _WITHOUT_VALUE[self.verb])


CommitWay = Literal["consensus", "two-phase"]


class Transact(Message, frozen=True, tag=24):
    """Carries out the accesses in their order, all or none, strictly serializable. `commit`: the decision is
    kept by a majority, or by the coordinator alone. `at_once`: lock the keys concurrently, and fail with
    `locked` instead of waiting for another transaction."""

    accesses: Annotated[tuple[Access, ...], Meta(min_length=1, max_length=TRANSACTION_MAX)]
    commit: CommitWay = "consensus"
    at_once: bool = False


class NewKey(Message, frozen=True):
    key: Key
    value: Value
    ttl_ms: Annotated[int, Meta(ge=0, le=TTL_MS_MAX)] = 0

    @property
    def size(self) -> int:
        return len(self.key.encode(errors="replace")) + len(self.value)


class Create(Message, frozen=True, tag=140):
    """Makes one attempt to write linearizable keys that have never had a value, each by itself. This is much
    cheaper than a `Cas` for each. It is only for clusters that have reported `Located.bulk`."""

    items: Annotated[tuple[NewKey, ...], Meta(min_length=1, max_length=BATCH_MAX)]


KeyBody = Get | Put | Cas | Delete | Increment | ChangeElements | ChangeFields
"""Requests for one key."""
Body = KeyBody | Transact | Create | Status | MultiGet | Scan | Locate | Inspect | Admin | Watch


def needs_revisions(body: Body) -> bool:
    """Whether a node of an earlier release among the owners would break the promise of this request."""
    match body:
        case Put():
            return body.ttl_ms > 0 and body.level == "linearizable"
        case Get() | Scan():
            return body.revisions
        case Transact():
            return any(access.verb in ("revision", "stat", "ttl") for access in body.accesses)
    return type(body) is Watch


class Request(Message, frozen=True, tag=15):
    """`id` is the client's own number for it, unique on its connection; `timeout_ms` limits the time that
    the coordinator may take. `traceparent`: the trace that it belongs to, as in HTTP; empty: none.
    `has_alternative`: the client can try another node, so one that is cut off should refuse at once.
    `loads`: it is part of a `kv load`, so a cluster that awaits one serves it. `cluster_id`: any other
    cluster must refuse it; 0 asks for an `Identified`, and None does neither."""

    id: Natural
    timeout_ms: Annotated[int, Meta(ge=1, le=TIMEOUT_MS_MAX)]
    body: Body
    traceparent: Annotated[str, Meta(max_length=64)] = ""
    has_alternative: bool = False
    loads: bool = False
    cluster_id: Natural | None = None


RETURN_S: Final = 0.05


def coordinators_ms(timeout_s: float) -> int:
    """A request's `timeout_ms` for a client that waits `timeout_s`: a little less (half of a very short
    time), so that the coordinator's answer still arrives, and at most `TIMEOUT_MS_MAX`."""
    return max(1, int(min(1000 * (timeout_s - min(RETURN_S, timeout_s / 2)), TIMEOUT_MS_MAX)))


class Found(ClientResponse, frozen=True, tag=25):
    """Answers Get; `value` None: the key is absent. It was the newest value at most `age_ms` ago. From
    `expires_ms` of wall-clock time on (0: never) the key is absent. `revision` is 0 unless the request asked
    for it and there is a value."""

    value: Value | None
    age_ms: Natural = 0
    expires_ms: Natural = 0
    revision: Natural = 0


class Done(ClientResponse, frozen=True, tag=26):
    """Answers a change: it took effect, durably, at the requested level."""

    detail: str = ""
    """The result of an Admin, for a person."""


class Report(ClientResponse, frozen=True, tag=27):
    """Answers Status with JSON values."""

    status: dict[str, Any]


@final
class Failed(ClientResponse, frozen=True, tag=28):
    """The request was not served; `code` is a key of `DEFINITE`."""

    code: Annotated[str, Meta(max_length=32)]
    text: Annotated[str, Meta(max_length=1024)]


class FoundSiblings(ClientResponse, frozen=True, tag=29):
    """Answers Get in a bucket with siblings: each value once; empty: the key is absent. `context` is for the
    next write."""

    values: tuple[Value, ...]
    context: Context


class FoundCount(ClientResponse, frozen=True, tag=30):
    count: int


class FoundElements(ClientResponse, frozen=True, tag=31):
    elements: tuple[Value, ...]


class FoundFields(ClientResponse, frozen=True, tag=32):
    fields: dict[str, Value]


ReadResponse = Found | FoundSiblings | FoundCount | FoundElements | FoundFields | Failed


def is_nothing(response: ReadResponse) -> bool:
    """Whether the key is absent. A counter that was ever changed is not."""
    match response:
        case Found(value=value):
            return value is None
        case FoundSiblings(values=values):
            return not values
        case FoundElements(elements=elements):
            return not elements
        case FoundFields(fields=fields):
            return not fields
    return False


class FoundMany(ClientResponse, frozen=True, tag=33):
    """Answers MultiGet, in the order of its keys; the inner ids have no meaning."""

    responses: tuple[ReadResponse, ...]


class Scanned(ClientResponse, frozen=True, tag=34):
    """Answers Scan. `more`: there are keys after the last of these. `cost`: nodes asked, keys examined,
    messages sent, bytes received. `through` not empty: time was up, and there are no more keys up to this
    one. `has_expiry`: the node knows `Found.expires_ms`, unlike earlier releases."""

    items: tuple[tuple[Key, ReadResponse], ...]
    more: bool
    cost: dict[str, int]
    through: Prefix = ""
    has_expiry: bool = False


class FoundCopies(ClientResponse, frozen=True, tag=36):
    """Answers Inspect with the copy of each replica; the inner ids have no meaning."""

    copies: dict[NodeName, ReadResponse]


class Transacted(ClientResponse, frozen=True, tag=37):
    """Answers Transact: it took effect. `values` has an entry for each access, None unless `Access` says
    that the answer has something."""

    values: tuple[Value | None, ...]


class Located(ClientResponse, frozen=True, tag=35):
    """Answers Locate. `addresses`: those of the nodes, as far as they are known. `revisions`: all owners
    support revisions, expiry and watches. `revision_bound` is at least the highest revision on the node."""

    layout: Layout
    addresses: dict[NodeName, Where]
    revisions: bool = False
    revision_bound: Natural = 0
    bulk: bool = False
    """All owners support `Create`."""


class Created(ClientResponse, frozen=True, tag=141):
    """Answers Create, in the order of its items. The outcome for a key that is not `confirmed` is unknown."""

    confirmed: tuple[bool, ...]


class Watched(ClientResponse, frozen=True, tag=39):
    """Answers Watch with the keys that may have changed, each as a Get with `revisions` has just found it,
    and the `cursor` for the next Watch. `restarts`: changes before this cursor may be missing, so the client
    has to read all keys."""

    cursor: Value
    restarts: bool
    items: tuple[tuple[Key, ReadResponse], ...] = ()


Response = (
    ReadResponse
    | Done
    | Transacted
    | Created
    | Report
    | FoundMany
    | Scanned
    | FoundCopies
    | Located
    | Watched
)

OTHER_CLUSTER: Final = "other-cluster"

DEFINITE: Final[dict[str, bool]] = {
    "mismatch": True,  # cas, or expect in a transaction: the key held something else
    "locked": True,  # a transaction holds the key, and could not be finished in time; nothing was changed
    "bad-request": True,  # the request is invalid; nothing was tried
    "forbidden": True,  # the client is none of the operators; nothing was tried
    OTHER_CLUSTER: True,  # the client, context or cursor is from another cluster, or before a restore
    "unavailable": True,  # too few replicas answered, and none was asked to change anything
    "overloaded": True,  # refused on arrival
    "disk-full": True,  # refused before anything was tried: too few replicas can write
    "too-large": True,  # the key would hold more than a key may; nothing was changed
    "timeout": False,  # too few replicas confirmed in time; the change may surface later
    "contended": False,  # the change may have been made, but the key no longer shows that
    "disk": False,  # the coordinator's disk failed under it
    "internal": False,  # a bug in the coordinator, whose log has the traceback
}
"""Failure codes, and whether each means that the request certainly had no effect."""
