"""One node of the store: makes the components, and routes inputs to them and effects out."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable, Generator, Sequence
from typing import Any, TypeVar

from stormcellar.marks import sometimes
from stormcellar.store.core.admission import admitted, is_read_of_large
from stormcellar.store.core.bulk import plan_create
from stormcellar.store.core.component import NodeContext, RequestContext, no_layout
from stormcellar.store.core.coordinator import Coordinator
from stormcellar.store.core.data.actor import Actor
from stormcellar.store.core.data.edits import Edits
from stormcellar.store.core.data.stale import StaleReads
from stormcellar.store.core.gossip.clocks import Clocks
from stormcellar.store.core.gossip.features import (
    KNOW_BULK,
    KNOW_LOCKS,
    KNOW_REVISIONS,
    KNOW_STREAMS,
    Features,
)
from stormcellar.store.core.gossip.reachability import Reachability
from stormcellar.store.core.gossip.swim import Swim
from stormcellar.store.core.hot_keys.combining import Batches
from stormcellar.store.core.hot_keys.forwarder import Forwarder
from stormcellar.store.core.hot_keys.owner import Owner
from stormcellar.store.core.identity.gate import Gate, only_sending
from stormcellar.store.core.machine import (
    ClientGone,
    DamagedRecord,
    DiskFull,
    Effect,
    FromClient,
    FromPeer,
    Input,
    Introduced,
    Persisted,
    Records,
    Reply,
    Started,
    TimerFired,
)
from stormcellar.store.core.messages import (
    ANSWERED_BY,
    Accept,
    AcceptMany,
    Admin,
    BallotRefused,
    Body,
    Create,
    Failed,
    Get,
    Identity,
    Layout,
    Locate,
    Located,
    MembershipUpdate,
    Merge,
    Pong,
    Prepare,
    PrepareMany,
    Question,
    Report,
    Response,
    Session,
    Stale,
    Status,
    Store,
    Traced,
    Transact,
    Unable,
    Watch,
    needs_revisions,
)
from stormcellar.store.core.options import MS, Options
from stormcellar.store.core.ownership.founder import Founder
from stormcellar.store.core.ownership.layout_state import MEMBERSHIP_STATUSES, LayoutState, MembershipStatus
from stormcellar.store.core.ownership.transfer import Transfer
from stormcellar.store.core.procedure import Procedure
from stormcellar.store.core.proposer import Proposer
from stormcellar.store.core.repair.antientropy import AntiEntropy
from stormcellar.store.core.repair.collector import Collector
from stormcellar.store.core.repair.hints import Hints
from stormcellar.store.core.repair.holdings import HOLDINGS, holdings
from stormcellar.store.core.repair.inventory import Inventories
from stormcellar.store.core.repair.scrub import Scrub
from stormcellar.store.core.replica import Replica
from stormcellar.store.core.reserve import Reserve
from stormcellar.store.core.revisions import raise_revisions
from stormcellar.store.core.tasks import Tasks
from stormcellar.store.core.transactions.expiries import Expiries
from stormcellar.store.core.transactions.locks import Locks, resolve
from stormcellar.store.core.transactions.manager import Transactions
from stormcellar.store.core.watch.change_logs import ChangeLogs
from stormcellar.store.core.watch.watches import Watches

OPEN_REQUESTS_MAX = 10_000
OPEN_WATCHES_MAX = 20_000

CHANGING = frozenset({Prepare, Accept, PrepareMany, AcceptMany, Merge})
"""Questions that need a write. Store and Update are checked by their own handlers."""

UNSYNCED_RECORDS_MAX = 50_000
UNSYNCED_BYTES_MAX = 64 << 20
"""With so many writes waiting for the disk, a replica accepts no more."""

T = TypeVar("T")


class Node(NodeContext):
    """A whole node without I/O: see machine.py for the obligations of its driver. It is the `NodeContext` of
    its components.

    `first` is the layout with which the cluster began, None on a node that joins later; `boot` increases with
    each start, and is 0 for a node that is only inspected; `records` are the durable ones; `rng` must not be
    shared with other nodes. Raises `WrongDirectory`.
    """

    def __init__(
        self,
        name: str,
        first: Layout | None,
        boot: int,
        records: Records,
        rng: random.Random,
        options: Options = Options(),
    ) -> None:
        if first is not None and name not in [member.name for member in first.owners]:
            raise ValueError(
                f"node {name!r} is not one of the owners: {', '.join(owner.name for owner in first.owners)}"
            )
        super().__init__(name, boot, records, rng, options)
        self._disk_full = False
        self._reserve: Reserve | None = None
        self._tasks = Tasks(self, self._reply, options.requests_bytes_max)

        # Storage and coordination of clients' requests.
        actor, self.clocks = Actor(self), Clocks(self)
        self.hints = Hints(self)
        self._replica = replica = Replica(self, actor)
        self._edits = Edits(self, replica, actor)
        self.proposer = Proposer(self, replica)
        self.batches = Batches(self, self._tasks.queue_length)
        self.forwarder, self.owner = Forwarder(self), Owner(self, self._from_client)
        self.features = Features(self)
        self._transactions = Transactions(self, self.features.know_changes)
        change_logs, watches = ChangeLogs(self, replica), Watches(self)
        self._coordinator = Coordinator(self, self._transactions, watches)

        # Layout and membership.
        self._layout_state = LayoutState(self, first)
        self._swim = Swim(self, self._layout_state.observe_epoch)
        self._gate = Gate(self, self._layout_state, self._swim, self._answer_waiting_questions)
        self._vouching = self._gate.vouching
        self._founder = Founder(self, self._layout_state.registration, self._gate.callers)
        self._waiting_questions: deque[tuple[str, Question]] = deque(maxlen=OPEN_REQUESTS_MAX)
        self._reachability = Reachability(self, self._swim, self._layout_state.has_left)

        # Repair and transfer.
        self._scrub = scrub = Scrub(self, replica)
        inventories = Inventories(self, replica, scrub.found)
        self._antientropy = AntiEntropy(self, replica, inventories, scrub.found)
        self._collector = Collector(self, replica, inventories)
        self._stale_reads = StaleReads(self, replica, inventories.registers, self._antientropy)
        self._transfer = Transfer(self, replica, self._layout_state, inventories)

        self._components = (
            self._gate,
            replica,
            self._edits,
            self._transactions,
            self.owner,
            Locks(self, replica),
            Expiries(self, replica, change_logs.is_watched),
            change_logs,
            watches,
            self._swim,
            self._reachability,
            self._layout_state,
            self._founder,
            self.features,
            self.hints,
            inventories,
            self._antientropy,
            self._collector,
            self._stale_reads,
            scrub,
            self._transfer,
        )
        self._handlers: dict[type, Callable[[str, Any], None]] = {
            **dict.fromkeys(ANSWERED_BY, self._question),
            **dict.fromkeys((*ANSWERED_BY.values(), BallotRefused, Session, Unable), self._tasks.answered),
            Stale: self._stale,
            Traced: lambda peer, traced: self._handlers[type(traced.message)](peer, traced.message),
        }
        self._questions: dict[type, Callable[[str, Any], None]] = {}
        for component in self._components:
            self._handlers |= component.handlers
            self._questions |= component.questions
        self._handlers[Pong] = self._pong
        self._inputs: dict[type, Callable[[Any], None]] = {
            Started: self._started,
            Introduced: self._introduced,
            FromClient: self._from_client,
            ClientGone: lambda event: self._tasks.client_gone(event.client),
            TimerFired: lambda event: self._timers.fired(self.now),
            Persisted: lambda event: self.journal.persisted(event.token),
            DiskFull: self._disk_is_full,
        }

    def step(self, event: Input, now: int, wall: int) -> list[Effect]:
        """Handle one input at monotonic time `now` and wall-clock time `wall` (ns). Returns the effects, in
        order."""
        return self.step_all((event,), now, wall)

    def step_all(self, events: Sequence[Input], now: int, wall: int) -> list[Effect]:
        """Handle several inputs of one moment."""
        self.now, self.wall = now, wall
        handlers, inbox, known = self._handlers, self._inbox, self._gate.known
        for event in events:
            if type(event) is not FromPeer:
                self._inputs[type(event)](event)
            elif (known.get(event.peer, False) is event.sender or self._admits(event)) and not (
                event.busy and is_read_of_large(event.message, self.journal)
            ):
                self.heard_at = now
                handlers[type(event.message)](event.peer, event.message)
            while inbox:
                message = inbox.popleft()
                handlers[type(message)](self.name, message)
        effects = self._effects[:]
        self._effects.clear()
        if self._gate.may_send is not None:
            return only_sending(self._gate.may_send, effects)
        return effects

    def refusal(self, peer: str, sender: Identity) -> str | None:
        """Why a connection of this node is to be refused; None: it is not."""
        return self._gate.refusal(peer, sender)

    def client_refusal(self) -> str:
        """Why this node refuses all requests for data; empty if it does not."""
        match self._layout_state.membership_status:
            case "left":
                return "this node has left the cluster"
            case "empty":
                return f"{self.name} {MEMBERSHIP_STATUSES['empty']}"
        return self._gate.rivals.refusal()

    @property
    def membership_status(self) -> MembershipStatus:
        return self._layout_state.membership_status

    @property
    def is_older_copy(self) -> bool:
        """Whether other nodes have found that this one runs on an older copy of its directory."""
        return self._vouching.is_accused

    @property
    def revision_bound(self) -> int:
        """No key of this node has a higher revision."""
        return self._replica.ballot_bound

    def status(self) -> dict[str, Any]:
        """The entries of `kv status`."""
        own: dict[str, Any] = {
            "node": self.name,
            "boot": self.boot,
            "birth": self.instance_id,
            "wall_ms": self.wall // MS,
            "requests_served": self.counters["requests_served"],
            "requests_failed": self.counters["requests_failed"],
            "requests_open": self._tasks.requests,
            "requests_bytes": self._tasks.bytes,
            "inquiries_answered": self.counters["inquiries_answered"],
            "unsynced_records": len(self.journal.writes),
            "disk_full": self._disk_full,
            "cut_off": self._reachability.is_cut_off(),
        }
        for component in self._components:
            own |= component.status()
        return own

    # Inputs ------------------------------------------------------------------------------------------

    def _started(self, event: Started) -> None:
        for component in self._components:
            component.start()

    def _introduced(self, event: Introduced) -> None:
        self._gate.admits(event.peer, event.sender, None)

    def _admits(self, event: FromPeer) -> bool:
        if event.sender is None:
            self._gate.received_unchecked(event.peer, event.message)
            return True
        return self._gate.admits(event.peer, event.sender, event.message)

    def _answer_waiting_questions(self) -> None:
        while self._waiting_questions and not self._vouching.is_waiting:
            self._question(*self._waiting_questions.popleft())

    def _disk_is_full(self, event: DiskFull) -> None:
        self._disk_full = event.full
        self._reserve = Reserve(self._replica.acceptor) if event.has_reserve else None
        self.happened("disk-full" if event.full else "disk-has-room")

    def _question(self, peer: str, question: Question) -> None:
        if self._vouching.is_waiting:
            self._waiting_questions.append((peer, question))
            return
        layout_state = self._layout_state
        if question.epoch != self.epoch or not layout_state.serves:
            sometimes("a question named another layout")
            has = type(question) is Store and self._replica.holds(question)
            self.send(peer, Stale(question.rid, self.epoch, has))
            if type(question) is Store and not has:
                self._replica.decline_duplicates(peer, Unable(question.rid, "unavailable"))
            layout_state.observe_epoch(peer, question.epoch)
            return
        if self.large_answers.is_on_its_way(peer, question.rid, self.now):
            return
        kind = type(question)
        uses_reserve = self._reserve is not None and self._reserve.admits(question)
        code = self.write_refusal(uses_reserve) if kind in CHANGING else None
        if code is not None:
            sometimes("a node without room refused a question")
            self.send(peer, Unable(question.rid, code))
            return
        try:
            self._questions[kind](peer, question)
        except DamagedRecord as damage:
            self._scrub.found(damage.key)
            self.send(peer, Unable(question.rid, "unavailable"))
        except Exception as error:  # no response, because an `Unable` would claim that nothing was done
            self.contained(error, 0)

    def _pong(self, peer: str, pong: Pong) -> None:
        self.features.observe(peer, pong)
        self._gate.rivals.member_responded(peer)
        self._swim.handlers[Pong](peer, pong)

    def _stale(self, peer: str, answer: Stale) -> None:
        self._layout_state.observe_epoch(peer, answer.epoch)
        self._tasks.answered(peer, answer)

    # Requests ----------------------------------------------------------------------------------------

    def _from_client(self, event: FromClient) -> None:
        client, request = event.client, event.request
        kind = type(request.body)
        if kind is Status:
            self._inform(client, Report(request.id, self.status()))
        elif kind is Locate:
            self._inform(client, self._located(request.id))
        elif type(body := request.body) is Admin and body.action == HOLDINGS:
            self._inform(client, holdings(request.id, body.arguments, self.journal, self.wall // MS))
        elif type(body) is Admin and body.action == "abandon":
            self._reply(client, self._transfer.abandon(request.id, body.arguments))
        elif kind is Watch and self._tasks.watching >= OPEN_WATCHES_MAX:
            text = f"{OPEN_WATCHES_MAX} watches are in progress"
            self._reply(client, Failed(request.id, "overloaded", text))
        elif kind is not Watch and self._tasks.open >= OPEN_REQUESTS_MAX:
            text = f"{OPEN_REQUESTS_MAX} requests are in progress"
            self._reply(client, Failed(request.id, "overloaded", text))
        else:
            deadline = self.now + request.timeout_ms * MS
            c = RequestContext(self, request.id, deadline)
            try:
                planned = self._plan(c, event)
            except Exception as error:
                planned = self.contained(error, request.id)
            if type(planned) is Failed:
                self._reply(client, planned)
            elif self._vouching.is_waiting or self._vouching.is_accused:
                self._tasks.begin(event, self._gate.when_vouched_for(c, planned), deadline)
            else:
                self._tasks.begin(event, planned, deadline)

    def _plan(self, c: RequestContext, event: FromClient) -> Procedure[Response] | Failed:
        """The procedure that serves the request, or its refusal."""
        body = event.request.body
        if type(body) is Admin and body.action == "found":
            return self._founder.admin(c)
        if type(body) is Admin and self.membership_status != "empty":
            match body.action:
                case "repair":
                    return self._antientropy.admin(c)
                case "scrub":
                    return self._scrub.admin(c)
                case "resolve":
                    return resolve(c, body.arguments)
                case "revisions":
                    return raise_revisions(c, body.arguments)
            change = self._layout_state.requests.admin(
                c, body, self._coordinator.scan, self._gate.recent_refusal
            )
            if body.arguments.get("conflict") == "stream":
                return self.features.when_known(c, KNOW_STREAMS, change)
            return change
        if refusal := self.client_refusal():
            return Failed(c.request_id, "unavailable", refusal)
        assert not isinstance(body, Admin)
        is_forwarded = event.client < 0  # so another node has admitted it
        if self.placement.awaits_load and not (event.request.loads or is_forwarded):
            return Failed(c.request_id, "unavailable", "this cluster waits for 'kv load' to finish")
        planned = plan_create(c, body) if type(body) is Create else self._coordinator.plan(c, body)
        if type(planned) is Failed:
            return planned
        if self._vouching.is_accused:
            return planned  # the gate gives a better reason than those below
        if event.request.has_alternative and self._reachability.is_cut_off() and _needs_majority(body):
            return Failed(c.request_id, "unavailable", "this node is cut off from the others")
        if needs_revisions(body):
            planned = self.features.when_known(c, KNOW_REVISIONS, planned)
        elif type(body) is Transact:
            planned = self.features.when_known(c, KNOW_LOCKS, planned)
        elif type(body) is Create:
            planned = self.features.when_known(c, KNOW_BULK, planned)
        if type(body) is Get and body.stale_ms:
            planned = self._stale_reads.read(c, body, planned)
        if not is_forwarded:
            planned = self.forwarder.at_owner(c, body, planned)
        if self._tasks.crowded:
            return admitted(c, event, self.journal, self._tasks.queue_length, planned)
        return planned

    def _located(self, request_id: int) -> Response:
        place = self.placement
        if not place.epoch:
            return no_layout(request_id)
        addresses = {name: self._swim.address(name) for name in place.names}
        known = {name: at for name, at in addresses.items() if at}
        revisions, bulk = self.features.know_revisions(), self.features.know_bulk()
        return Located(request_id, place.layout, known, revisions, self.revision_bound, bulk)

    def _reply(self, client: int, response: Response) -> None:
        if client < 0:
            self.owner.respond(client, response)
            return
        refused = type(response) is Failed and response.code != "mismatch"
        self.counters["requests_failed" if refused else "requests_served"] += 1
        self._effects.append(Reply(client, response))

    def _inform(self, client: int, response: Response) -> None:
        """Reply to a monitor or a client's routing, which do not count as requests."""
        self.counters["inquiries_answered"] += 1
        self._effects.append(Reply(client, response))

    # The context of the components -------------------------------------------------------------------

    def serves(self) -> bool:
        return self._layout_state.serves

    def alive(self, peer: str) -> bool:
        return peer == self.name or self._swim.alive(peer)

    def member(self, peer: str) -> MembershipUpdate | None:
        return self._swim.member(peer)

    def write_refusal(self, uses_reserve: bool = False) -> str | None:
        journal = self.journal
        if self._disk_full and not (uses_reserve and self._reserve):
            return "disk-full"
        if len(journal.writes) >= UNSYNCED_RECORDS_MAX or journal.backlog_bytes >= UNSYNCED_BYTES_MAX:
            return "overloaded"
        return None

    def run(self, procedure: Generator[Any, Any, T], timeout_nanos: int, then: Callable[[T], None]) -> None:
        self._tasks.run(procedure, self.now + timeout_nanos, then)


def _needs_majority(body: Body) -> bool:
    level = getattr(body, "level", "linearizable")
    return level in ("linearizable", "quorum", "all") and not getattr(body, "stale_ms", 0)
