"""Sees every step of a cluster's nodes, and makes the chosen ones fail.

A failpoint names its step, but neither a node nor a time. So it still strikes in a shrunk run, where another
node may be the leader.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Sequence
from typing import Final

from stormcellar.harness.core.interfaces.cluster import Failpoint, listed
from stormcellar.harness.core.world.network import Network
from stormcellar.harness.core.world.world import MS, Future, World
from stormcellar.harness.statements.node_steps import NodeStep, Payload, Plain

STEPS_MAX: Final = 200_000
"""A longer run only keeps its last steps."""
_LAST: Final = "its last step before the crash"


class Failpoints:
    """`halt` ends a node's processes at once."""

    def __init__(
        self, world: World, network: Network, nodes: Sequence[str], halt: Callable[[str], None]
    ) -> None:
        self.steps: deque[NodeStep] = deque(maxlen=STEPS_MAX)
        self.start_ns = 0
        self.seen: Counter[str] = Counter()
        """How often each step has occurred since the first injection of the fault `step`."""
        self.is_counting = False
        self.armed: deque[Failpoint] = deque()
        """They strike one after the other."""
        self.hold_ns = 0
        self.struck: list[str] = []
        """Describes the steps that were struck."""
        self.crashed: dict[str, int] = {}
        """The time at which each node crashes. A process asks for several things at once, so it may seem to
        send more after that, which must get nowhere."""
        self.stalled: Sequence[str] = ()
        """The nodes whose syncs do not finish."""
        self.stalled_syncs: list[NodeStep] = []
        self.world = world
        self._network = network
        self._nodes = nodes
        self._halt = halt
        self._to_forget: NodeStep | None = None
        self._awaited_sync: tuple[Sequence[str], Future[None]] | None = None
        self._underway: dict[tuple[int, str], tuple[object, NodeStep]] = {}

    def begin(self) -> None:
        """Called when the history begins."""
        self.steps.clear()
        self.start_ns = self.world.now

    def disarm(self) -> None:
        self.armed.clear()
        self._to_forget = None

    # What clusters report ------------------------------------------------------------------------------

    def take(self, step: NodeStep) -> int | None:
        """Takes a message that is sent, or a sync that begins. Returns its delay, or None if it is lost."""
        if step.sender in self.crashed:
            return None
        self.steps.append(step)
        if self.is_counting:
            self.seen[step.payload.name] += 1
        if step.kind == "sync":
            self._sync_begins(step)
        if self._to_forget is not None:
            self._forget_after(step, self._to_forget)
        elif self.armed and self._is_due(step, self.armed[0]):
            return self._strike(step, step.sent_ns)
        return 0

    def synced(self, step: NodeStep, at: int) -> None:
        if step.sender in self.crashed:
            return
        step.arrived_ns = at
        if self.armed and self.armed[0].step == step.payload.name and self.armed[0].failure != "crash-before":
            self._strike(step, at)

    def send(self, sender: str, receiver: str, message: object, payload: Payload) -> None:
        """Sends a message as one datagram of the network. Its receiver must call `arrived`."""
        step = NodeStep("message", sender, receiver, payload, self.world.now)
        if (delay_ns := self.take(step)) is None:
            return
        self._underway[id(message), receiver] = message, step
        if len(self._underway) > STEPS_MAX:  # the oldest one is lost
            del self._underway[next(iter(self._underway))]
        if delay_ns:
            self.world.at(step.sent_ns + delay_ns, self._network.send, sender, receiver, message)
        else:
            self._network.send(sender, receiver, message)

    def arrived(self, receiver: str, message: object) -> None:
        if underway := self._underway.pop((id(message), receiver), None):
            underway[1].arrived_ns = self.world.now

    # Failures ------------------------------------------------------------------------------------------

    async def until_sync(self, nodes: Sequence[str], most_ns: int) -> None:
        """Waits until one of these nodes begins a sync, but no longer than `most_ns`."""
        begun: Future[None] = Future(self.world)
        self._awaited_sync = nodes, begun
        self.world.at(self.world.now + most_ns, begun.resolve, None)
        await begun
        self._awaited_sync = None

    def _sync_begins(self, step: NodeStep) -> None:
        if step.sender in self.stalled:
            step.fate = "stalled until the power failed"
            self.stalled_syncs.append(step)
        if self._awaited_sync is not None and step.sender in self._awaited_sync[0]:
            self.world.at(step.sent_ns, self._awaited_sync[1].resolve, None)

    def _is_due(self, step: NodeStep, point: Failpoint) -> bool:
        if step.payload.name != point.step or (step.sender, step.receiver) in self._network.blocked:
            return False
        return step.kind != "sync" or point.failure == "crash-before"

    def _strike(self, step: NodeStep, at: int) -> int | None:
        failure = self.armed[0].failure
        if failure == "forget":
            step.fate, self._to_forget = f"from now on, {step.sender} only reaches {step.receiver}", step
            self.cut_off(step.sender, but=step.receiver)
            return 0
        self._note_struck(step)
        match failure:
            case "lose":
                step.fate = "lost"
                return None
            case "hold":
                step.fate = f"held for {self.hold_ns / MS:,.0f} ms"
                return self.hold_ns
            case "crash-before":
                step.fate = "prevented by the crash"
                self.crash([step.sender], at)
                return None
        step.fate = _LAST
        self.crash(self._nodes if failure == "crash-all" else [step.sender], at)
        if failure == "strand":
            self.world.at(at + MS, self.cut_off, step.sender)
        return 0

    def _forget_after(self, step: NodeStep, request: NodeStep) -> None:
        """Crashes the receiver of `request` if `step` is its reaction."""
        is_back = step.sender == request.receiver and step.receiver == request.sender
        is_for_another = step.payload.is_reply and step.payload.call != request.payload.call
        if is_back and request.arrived_ns is not None and not is_for_another:
            self._note_struck(request)
            step.fate, self._to_forget = _LAST, None
            self.crash([step.sender], step.sent_ns)
            self.world.at(step.sent_ns + MS, self.cut_off, request.sender)

    def _note_struck(self, step: NodeStep) -> None:
        way = f"from {step.sender} to {step.receiver}" if step.receiver else f"of {step.sender}"
        self.struck.append(f"{self.armed.popleft().failure} at {step.payload.name} {way}")

    def crash(self, nodes: Sequence[str], at: int) -> None:
        """They are halted in an event of their own, because one of them may be in the middle of its turn."""
        self.note(f"{listed(nodes)} {'crashes and restarts' if len(nodes) == 1 else 'crash and restart'}", at)
        for node in nodes:
            self.crashed[node] = at
            self.world.at(at, self._halt, node)

    def cut_off(self, node: str, but: str = "") -> None:
        for other in self._nodes:
            if other not in (node, but):
                self._network.blocked |= {(node, other), (other, node)}
        if not but:
            self.note(f"{node} is cut off from the other nodes", self.world.now)

    def reconnect(self) -> None:
        self._to_forget = None
        if self._network.blocked:
            self._network.blocked.clear()
            self.note("the nodes are connected again", self.world.now)

    def note(self, text: str, at: int) -> None:
        self.steps.append(NodeStep("fault", "", "", Plain("", text), at))
