"""An episode in which requests are held up at random points, while others run to their ends.

Random orders of messages rarely let a whole sequence of requests, and the forgetting of a key, fall between
two steps of one request. That is what a slow link or a paused machine does, and what most rules about retries
and locks are for. Random priorities of the links, as in PCT (Burckhardt et al., ASPLOS 2010), do not find
such bugs any sooner than random orders do.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from stormcellar.store.core.messages import Accept, Admin, Forward, Prepare, Query, Settle
from stormcellar.store.core.options import SECOND
from stormcellar.store.core.replica import ACCEPTOR
from tests.support.mixed.cluster import Conversation, Stall

if TYPE_CHECKING:
    from tests.support.mixed.run import HasEnded, MixedRun

PATIENT_MS: Final = 10_000
FORGETTING_S: Final = 1.5
"""The longest wait for a key to be forgotten. No overtaking step begins later than this either, so a stalled
message stays well within the grace of tombstones."""
PAUSES: Final = ("freeze", "pause", "remove-frozen")


class Overtaking:
    """Most of it concerns one `key`."""

    def __init__(self, run: MixedRun) -> None:
        self._run, self._cluster, self._rng = run, run.cluster, run.rng
        self._shared = run.shared()
        self._key = self._shared.focus = self._rng.choice((self._shared.keys[0], *self._shared.keys))
        self._held_up: list[str] = []

    def play(self) -> None:
        cluster, rng = self._cluster, self._rng
        pause = rng.choice([*[pause for pause in PAUSES if self._run.has(pause)], ""])
        self._held_up = self._victims(1 if pause else rng.choice((1, 1, 1, 2, 3)))
        self._prepare_key(rng.choice((self._held_up[0], self._run.coordinator())))
        requests = self._hold_up_readers() if rng.random() < 0.4 else []
        if not requests or rng.random() < 0.4:
            requests += [self._hold_up(node, is_paused=bool(pause)) for node in self._held_up]
        paused = self._held_up[0] if pause and self._held_up[0] in cluster.running() else None
        is_under_way = not all(has_ended() for has_ended in requests)
        if is_under_way and paused:
            cluster.note(f"{pause}: {paused}")
            cluster.freeze(paused, keeps_messages=rng.random() < 0.3)
            cluster.release()
        if is_under_way and rng.random() < 0.3:  # a request with a short timeout gives up meanwhile
            cluster.wait_for(lambda: all(has_ended() for has_ended in requests), 0.5)
        if is_under_way:
            self._overtake()
        if paused in cluster.frozen and pause == "remove-frozen" and rng.random() < 0.3:
            self._remove(paused)
        if paused in cluster.frozen:
            cluster.note(f"{paused} continues")
            cluster.thaw(paused, notices=pause == "pause")
        cluster.release()
        cluster.wait_for(lambda: all(has_ended() for has_ended in requests), 0.5)
        self._finish(self._run.native(self._shared, self._run.coordinator()).read_all())
        self._shared.focus = None

    def _victims(self, count: int) -> list[str]:
        """Nodes that are no replicas often come first, because a key can be forgotten without them."""
        nodes = self._cluster.running() or list(self._cluster.names)
        self._rng.shuffle(nodes)
        if self._rng.random() < 0.7:
            replicas = self._cluster.newest().replicas(self._key)[0]
            serving = self._cluster.serving()
            nodes.sort(key=lambda node: node in replicas or node not in serving)
        return nodes[:count]

    def _prepare_key(self, node: str) -> None:
        """The key may begin as a contended one, or as one that has just been deleted or forgotten."""
        choice = self._rng.random()
        if choice < 0.1:
            self._run.burst(self._shared)
        elif choice < 0.25:
            for contender in self._held_up:
                self._cluster.nodes[contender].proposer.note_conflict(self._key)
                self._finish(self._run.native(self._shared, contender).put(self._key))
        elif choice < 0.75:
            if self._rng.random() < 0.7:
                self._finish(self._run.native(self._shared, node).put(self._key))
            self._finish(self._run.native(self._shared, node).delete(self._key))
            if self._rng.random() < 0.25:
                self._let_forget()
            elif self._rng.random() < 0.25:
                self._hold_up_collector()

    def _hold_up_collector(self) -> None:
        """One step of the forgetting arrives late."""
        asker = self._cluster.newest().replicas(self._key)[0][0]
        stall = Stall(asker, self._key, (Settle,), self._rng.choice((0, 1, 1)), self._rng.random() < 0.3)
        self._cluster.stalls.append(stall)
        self._cluster.wait_for(lambda: stall.held, FORGETTING_S / 2)

    def _hold_up_readers(self) -> list[HasEnded]:
        """Reads do not disturb each other, so several of them are held up, each at another point."""
        cluster, rng, requests = self._cluster, self._rng, []
        for _ in range(3):
            node = rng.choice((self._held_up[0], self._run.coordinator()))
            stall = Stall(node, self._shared.any_key(), (Query,), rng.choice((0, 1, 1)), rng.random() < 0.3)
            cluster.stalls.append(stall)
            has_ended = cluster.begin(self._run.native(self._shared, node).read_all())
            cluster.wait_for(lambda stall=stall, has_ended=has_ended: stall.held or has_ended(), 0.1)
            cluster.advance_by(10)
            stall.is_closed = True
            requests.append(has_ended)
        return requests

    def _hold_up(self, node: str, is_paused: bool) -> HasEnded:
        """The questions of a forwarded request are asked by the key's owner, so that may be stalled."""
        cluster, rng = self._cluster, self._rng
        is_contended = self._key in cluster.nodes[node].proposer.contended
        asker = cluster.newest().replicas(self._key)[0][0] if is_contended and rng.random() < 0.8 else node
        stall = Stall(
            asker,
            self._shared.any_key(),
            rng.choice(((Accept,), (Accept,), (Accept,), (Accept, Forward), (Query, Prepare))),
            skipped=rng.choice((0, 0, 0, 1, 1, 2)) if asker == node else 0,
            delays_answers=rng.random() < (0.7 if is_paused else 0.4),
            spared=rng.choice(cluster.names) if rng.random() < 0.2 else "",
        )
        cluster.stalls.append(stall)
        if asker == node and rng.random() < 0.3:
            has_ended = cluster.begin(self._run.native(self._shared, node).write_all())
        else:
            has_ended = self._run.request(self._shared, node, rng.choice((200, PATIENT_MS, PATIENT_MS)))
        cluster.wait_for(lambda: stall.held or has_ended(), 0.3)
        cluster.advance_by(rng.choice((0, 10, 30)))
        stall.is_closed = True
        return has_ended

    def _overtake(self) -> None:
        cluster, rng = self._cluster, self._rng
        last_start = cluster.now + FORGETTING_S * SECOND
        if rng.random() < 0.6:
            self._let_forget()
        for _ in range(rng.choice((1, 1, 1, 2, 2, 3))):
            if cluster.now > last_start:
                return
            node = rng.choice(
                [name for name in cluster.running() if name not in self._held_up] or cluster.names
            )
            steps = (
                self._erase,
                self._write_all,
                self._change_any,
                self._request,
                self._wait,
                self._release_one,
            )
            rng.choice(steps)(node)
            self._run.other_requests()
            self._run.perhaps_a_fault(0.05)

    def _erase(self, node: str) -> None:
        client = self._run.native(self._shared, node)
        self._finish(client.read(self._key))
        self._finish(client.delete(self._key))
        self._let_forget()

    def _write_all(self, node: str) -> None:
        self._finish(self._run.native(self._shared, node).write_all())

    def _change_any(self, node: str) -> None:
        self._finish(self._run.native(self._shared, node).add(self._rng.choice(self._shared.keys)))

    def _release_one(self, node: str) -> None:
        """The oldest stall ends first, and the others are then overtaken by a request."""
        self._cluster.release(1)
        self._cluster.run_for(0.02)
        self._rng.choice((self._write_all, self._change_any, self._request))(node)

    def _request(self, node: str) -> None:
        self._cluster.wait_for(self._run.request(self._shared, node, PATIENT_MS), 0.7)

    def _wait(self, node: str) -> None:
        """That is long enough for short timeouts, and for the recovery of locks."""
        self._cluster.run_for(0.7)

    def _finish(self, conversation: Conversation) -> None:
        """A crash right after a response shows whether that was sent too early."""
        self._cluster.wait_for(self._cluster.begin(conversation), 0.4)
        if self._run.has("crash") and self._rng.random() < 0.05:
            self._run.faults.crash()

    def _let_forget(self) -> None:
        """Waits until no node has the key as a deleted register, if that happens soon."""
        cluster, end = self._cluster, self._cluster.now + FORGETTING_S * SECOND
        replicas = cluster.newest().replicas(self._key)[0]

        def is_awaited() -> bool:
            records = [dict.get(cluster.disks[name], ACCEPTOR + self._key) for name in replicas]
            states = [record.state for record in records if record is not None and record.state is not None]
            return bool(states) and all(state.is_deleted for state in states)

        while cluster.now < end and set(replicas) <= set(cluster.running()) and is_awaited():
            cluster.run_for(0.05)

    def _remove(self, node: str) -> None:
        def leave() -> Conversation:
            yield self._run.coordinator(), Admin("leave", {"node": node}), PATIENT_MS

        if self._run.can_lose_data(besides=node):
            self._cluster.note(f"the operator removes {node}")
            self._cluster.wait_for(self._cluster.begin(leave()), 10)
            self._let_forget()
