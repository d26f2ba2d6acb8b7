"""Requests for several keys: multi-get, and scans by prefix over all nodes. Each key is read at the requested
level; the result is not a snapshot. Left out: an index. A scan asks every node for its keys."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import chain, repeat
from typing import Any, Final, NamedTuple

from stormcellar.store.core.caspaxos import ABSENT
from stormcellar.store.core.component import RequestContext
from stormcellar.store.core.data.expiry import may_have_expired
from stormcellar.store.core.data.quorum import Gathered, enough, merge_answers, need, pause, repair
from stormcellar.store.core.data.record import RECORD_BYTES_MAX
from stormcellar.store.core.journal import size_of
from stormcellar.store.core.messages import (
    BATCH_MAX,
    NO_BALLOT,
    Failed,
    Fetched,
    Found,
    FoundCount,
    FoundElements,
    FoundFields,
    FoundMany,
    FoundSiblings,
    List,
    Listed,
    MultiGet,
    Queried,
    ReadResponse,
    Register,
    Response,
    Scan,
    Scanned,
    is_nothing,
)
from stormcellar.store.core.ownership.layout import Placement, union
from stormcellar.store.core.ownership.ring import Ring
from stormcellar.store.core.procedure import All, Answers, Ask, Group, Linger, Procedure, of_type
from stormcellar.store.core.windows import first_window, windows

SIDE_BY_SIDE: Final = 16
"""The most keys that are read concurrently."""
LIST_NANOS: Final = 500_000_000
LIST_DOUBLINGS: Final = 3
"""The time for a list until further nodes are asked, unless that leaves too little. It is doubled so many
times, as a large list may take long."""
LIST_GROWTH: Final = 8
"""The growth of the list size after a page that did not fill the answer, because most keys were deleted."""
RESPONSE_BYTES_MAX: Final = RECORD_BYTES_MAX
"""A response gets no further key that would exceed this size; a single key always fits."""
LIST_ROOM: Final = RESPONSE_BYTES_MAX // 2
"""With less room than this in the response, no further list is fetched for it."""

NO_RECORD: Final = Fetched(0, None)
NO_REGISTER: Final = Queried(0, NO_BALLOT, None)

Read = Callable[[RequestContext, str, str], Procedure[ReadResponse]]
Respond = Callable[[RequestContext, str, Gathered], ReadResponse]


class Cost:
    """The cost of a request: messages to replicas without retries, and bytes of keys and values in their
    answers."""

    def __init__(self) -> None:
        self.nodes: dict[str, None] = {}
        self.keys_examined = 0
        self.messages = 0
        self.bytes = 0

    def counted(self, procedure: Procedure[ReadResponse]) -> Procedure[ReadResponse]:
        """Counts the questions and answers of `procedure`."""
        value = None
        try:
            while True:
                wish = procedure.send(value)
                if isinstance(wish, Ask):
                    self.count_questions([peer for group in wish.groups for peer in group.peers])
                value = yield wish
                if isinstance(wish, Ask | Linger):
                    self.count_answers(value)
        except StopIteration as end:
            result: ReadResponse = end.value
            return result
        finally:
            procedure.close()

    def count_questions(self, peers: Sequence[str]) -> None:
        asked = dict.fromkeys(peers)
        self.nodes |= asked
        self.messages += len(asked)

    def count_answers(self, answers: Answers) -> None:
        for _, answer in answers:
            self.bytes += size_of(answer)
            if type(answer) is Listed:
                self.keys_examined += answer.examined

    def as_dict(self) -> dict[str, int]:
        return {
            "nodes_asked": len(self.nodes),
            "keys_examined": self.keys_examined,
            "messages": self.messages,
            "bytes": self.bytes,
        }


def multi_get(
    c: RequestContext, body: MultiGet, read: Read, room: int = RESPONSE_BYTES_MAX
) -> Procedure[Response]:
    """Reads keys until their values have used up `room`."""
    responses: list[ReadResponse] = []
    for keys, _ in windows(c.node, body.keys, body.level, SIDE_BY_SIDE):
        read_now: list[ReadResponse] = yield All(tuple([read(c, key, body.level) for key in keys]))
        for response in read_now:
            room -= response_size(response)
            responses.append(response if room >= 0 or not responses else _no_room(c))
        if room <= 0:
            break
    responses += [_no_room(c)] * (len(body.keys) - len(responses))
    return FoundMany(c.request_id, tuple(responses))


def _no_room(c: RequestContext) -> Failed:
    return Failed(c.request_id, "too-large", "the answer is full; request this key alone")


class Page(NamedTuple):
    """The keys up to `through`, in order, with their contents (see `_settled`). `more`: further keys may
    follow."""

    keys: dict[str, Gathered | Queried | None]
    through: str
    more: bool


def scan(c: RequestContext, body: Scan, read: Read, respond: Respond) -> Procedure[Response]:
    """A page with fewer than `limit` keys need not be the last. An empty page is the last, or names the key
    to continue from."""
    cost = Cost()
    items: list[tuple[str, ReadResponse]] = []
    room = RESPONSE_BYTES_MAX

    def scanned(more: bool) -> Scanned:
        return Scanned(c.request_id, tuple(items), more, cost.as_dict(), "", True)

    def interrupted(why: Failed) -> Response:
        if items:
            return scanned(True)
        if body.resumes and done != body.after:
            return Scanned(c.request_id, (), True, cost.as_dict(), done)
        return why

    page, list_limit = Page({}, body.after, True), body.limit
    while page.more and len(items) < body.limit and room > LIST_ROOM:
        done = page.through
        listed = yield from _list(c, body, done, list_limit, cost)
        if isinstance(listed, Failed):
            return interrupted(listed)
        page, list_limit = listed, min(LIST_GROWTH * list_limit, BATCH_MAX)
        keys = [key for key in page.keys if not body.before or key < body.before]
        if len(keys) < len(page.keys):
            page = page._replace(more=False)
        if left_out := tuple([f"{name}/" for name in body.without]):
            keys = [key for key in keys if not key.startswith(left_out)]
        for some, alone in _portions(c, body, keys, page):
            reads: list[ReadResponse] = []
            if alone:
                reads = yield All(tuple([cost.counted(read(c, key, body.level)) for key in alone]))
            read_alone = dict(zip(alone, reads, strict=True))
            for key in some:
                match None if key in read_alone else page.keys[key]:
                    case None:
                        response = read_alone[key]
                    case Queried(state=state):
                        response = found(c.request_id, state or ABSENT, body.revisions)
                    case gathered:
                        repair(c, key, gathered)
                        response = respond(c, key, gathered)
                if isinstance(response, Failed):
                    return interrupted(response)
                if is_nothing(response):
                    continue
                if len(items) == body.limit:
                    return scanned(True)
                room -= len(key.encode()) + response_size(response)
                if room < 0 and items:
                    return scanned(True)
                items.append((key, response))
    return scanned(page.more)


def _portions(
    c: RequestContext, body: Scan, keys: list[str], page: Page
) -> Iterator[tuple[list[str], list[str]]]:
    """Divides `keys` into portions, each with those of its keys that have to be read alone."""
    at = 0
    while some := keys[at : at + SIDE_BY_SIDE]:
        alone = [key for key in some if _needs_read(c, body, page.keys[key])]
        if alone and (fitting := len(first_window(c.node, alone, body.level).keys)) < len(alone):
            some, alone = some[: some.index(alone[fitting])], alone[:fitting]
        yield some, alone
        at += len(some)


def found(request_id: int, state: Register, revisions: bool) -> Found:
    """The response to a read of a linearizable key."""
    revision = state.revision if revisions and state.value is not None else 0
    return Found(request_id, state.value, 0, state.expires_ms, revision)


def _needs_read(c: RequestContext, body: Scan, content: Gathered | Queried | None) -> bool:
    """Whether the lists do not suffice for a key."""
    if type(content) is not Queried or (state := content.state) is None or state.value is None:
        return content is None
    return may_have_expired(c.node, state) or (body.revisions and not state.revision)


def _list(c: RequestContext, body: Scan, after: str, limit: int, cost: Cost) -> Procedure[Page | Failed]:
    """The next keys of the replicas. Each range needs the lists of as many replicas as the level reads. First
    only so many nodes are asked; the others if a node is silent, or if many keys are not settled.

    All attempts under one layout ask the same question, with the same number, so that a late list still
    counts. Otherwise a busy replica would only ever work on questions that have been given up."""
    attempt = 0
    heard: dict[str, Listed] = {}
    epoch = rid = 0
    with_contents = not body.level.endswith("sloppy")  # fallback nodes answer only reads of single keys

    def ask(peers: Sequence[str]) -> Procedure[Answers]:
        is_linearizable = body.level == "linearizable"
        question = List(rid, epoch, body.prefix, after, limit, is_linearizable, with_contents)
        cost.count_questions(peers)
        timeout_nanos = min(LIST_NANOS << min(attempt, LIST_DOUBLINGS), (c.deadline - c.node.now) // 4)
        needed = max(1, len(peers) - (_spare(place, body) if attempt else 0))
        answers: Answers = yield Ask((Group(tuple(peers), needed),), question, {}, timeout_nanos)
        listed = of_type(answers, Listed)
        if len(listed) < min(needed, len(answers)):  # one has declined, but the others may still be enough
            answers = answers + (yield Linger(timeout_nanos))
        cost.count_answers(answers)
        heard.update(of_type(answers, Listed))
        return answers

    while True:
        place = c.node.placement
        if not attempt or place.epoch != epoch:
            epoch, rid = place.epoch, c.node.next_rid()
            heard.clear()
        silent = [node for node in place.names if node not in heard]
        silent.sort(key=lambda node: (not c.node.alive(node), node != c.node.name))
        answers = yield from ask(silent if attempt else silent[: max(1, len(silent) - _spare(place, body))])
        uncovered = _uncovered(place, body, heard)
        if not uncovered:
            page = _page(place, body.level, heard, after, limit)
            others = [node for node in silent if node not in heard and c.node.alive(node)]
            if others and list(page.keys.values()).count(None) > SIDE_BY_SIDE:
                yield from ask(others)
                page = _page(place, body.level, heard, after, limit)
            return page
        if c.late():
            text = f"{len(heard)} of {len(place.names)} nodes answered in time; {uncovered} ranges need more"
            return Failed(c.request_id, "unavailable", text)
        attempt += 1
        if answers:
            yield pause(attempt)


def _page(place: Placement, level: str, heard: Mapping[str, Listed], after: str, limit: int) -> Page:
    keys, more = _merged(heard, limit)
    through = keys[-1] if keys else after
    first, *others = heard.values()
    if first.contents and all((page.keys, page.contents) == (first.keys, first.contents) for page in others):
        agreed = [_agreed(place, content) for content in first.contents]
        return Page(dict(zip(keys, agreed, strict=False)), through, more)
    contents = {
        peer: dict(zip(listed.keys, chain(listed.contents, repeat(None)), strict=False))
        for peer, listed in heard.items()
    }
    return Page({key: _settled(place, level, contents, key) for key in keys}, through, more)


def _agreed(place: Placement, content: Fetched | Queried | None) -> Gathered | Queried | None:
    """The content of a key for which all nodes have sent the same."""
    return Gathered(place, (), [], content.record) if isinstance(content, Fetched) else content


def _merged(heard: Mapping[str, Listed], limit: int) -> tuple[list[str], bool]:
    """The keys of all lists, up to the end of the shortest one."""
    ends = [listed.keys[-1] for listed in heard.values() if listed.more]
    end = min(ends, default=None)
    keys = sorted({key for listed in heard.values() for key in listed.keys if end is None or key <= end})
    return keys[:limit], end is not None or len(keys) > limit


def _settled(
    place: Placement, level: str, contents: Mapping[str, Mapping[str, Any]], key: str
) -> Gathered | Queried | None:
    """The content of `key` if the lists are as good as a read: as many replicas as `level` needs have sent
    it, and of a register, a majority has accepted the same ballot. A key that is missing in a list has no
    record there."""
    lists = place.replicas(key)
    replicas = lists[0] if len(lists) == 1 else union(lists)
    absent = NO_REGISTER if level == "linearizable" else NO_RECORD
    answers = [
        (peer, answer)
        for peer in replicas
        if peer in contents and (answer := contents[peer].get(key, absent)) is not None
    ]
    groups = tuple([Group(peers, need(level, len(peers), False)) for peers in lists])
    if level != "linearizable":
        if not enough(groups, answers):
            return None
        return Gathered(place, replicas, answers, merge_answers(None, answers))
    for _, chosen in answers:
        if enough(groups, [answer for answer in answers if answer[1].accepted == chosen.accepted]):
            found: Queried = chosen
            return found
    return None


def configured_counts(place: Placement, prefix: str, without: Collection[str] = ()) -> list[int]:
    """The numbers of replicas that the buckets of keys with `prefix` should have, `without` some of them."""
    counts = [place.default.n]
    for name, bucket in place.buckets.items():
        if prefix.startswith(name + "/"):
            counts = [bucket.n]
            break
        if (name + "/").startswith(prefix) and name not in without:
            counts.append(bucket.n)
    return counts


def replica_counts(place: Placement, prefix: str, without: Collection[str] = ()) -> list[int]:
    """The numbers of replicas that keys with `prefix` have."""
    counts = configured_counts(place, prefix, without)
    return sorted({min(n, len(ring.nodes)) for n in counts for ring in place.rings})


def _spare(place: Placement, body: Scan) -> int:
    """The number of nodes that may be silent, whichever they are."""
    counts = replica_counts(place, body.prefix, body.without)
    return min([n - need(body.level, n, False) for n in counts])


def covers(place: Placement, prefix: str, nodes: Collection[str]) -> bool:
    """Whether `nodes` include a majority of the replicas of each key with `prefix`."""
    return not _uncovered(place, Scan(prefix, "", 1, "linearizable"), nodes)


def _uncovered(place: Placement, body: Scan, heard: Collection[str]) -> int:
    """The number of ranges with too few answers from their preference list."""
    if len(heard) >= len(place.names) - _spare(place, body):
        return 0
    short = 0
    for n in set(configured_counts(place, body.prefix, body.without)):
        for ring in place.rings:
            for peers in preference_lists(ring, min(n, len(ring.nodes))):
                answered = sum([peer in heard for peer in peers])
                short += answered < need(body.level, len(peers), False)
    return short


@lru_cache(maxsize=16)
def preference_lists(ring: Ring, n: int) -> tuple[tuple[str, ...], ...]:
    """All preference lists of the ring."""
    lists = [tuple(sorted(ring.successors(arc, n))) for arc in range(len(ring.positions))]
    return tuple(dict.fromkeys(lists))


def response_size(response: ReadResponse) -> int:
    """The approximate size in a frame, never too small."""
    match response:
        case Found(value=value):
            return 32 + len(value or b"")
        case FoundSiblings(values=values, context=context):
            return 32 + len(context) + sum([8 + len(value) for value in values])
        case FoundElements(elements=elements):
            return 32 + sum([8 + len(element) for element in elements])
        case FoundFields(fields=fields):
            return 32 + sum([16 + len(name.encode()) + len(value) for name, value in fields.items()])
        case FoundCount():
            return 48
        case Failed(text=text):
            return 64 + len(text.encode())
