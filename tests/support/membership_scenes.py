"""Random scripts for a `ScriptedDriver`: few operations on new keys, while owners are away for long, return
during a change of the layout, lose their disks, or start with a clock that is behind. Long histories on busy
keys hide the errors that these show, because the next write repairs them."""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial
from unittest.mock import patch

from msgspec.structs import replace

from stormcellar.store.core.caspaxos import change_state, owners
from stormcellar.store.core.component import RequestContext
from stormcellar.store.core.messages import (
    Accept,
    Delete,
    Done,
    Fetch,
    Found,
    Get,
    Prepare,
    Put,
    Response,
    Store,
)
from stormcellar.store.core.options import SECOND
from tests.support.random_members import exchange_epochs
from tests.support.register_clients import RegisterClients
from tests.support.scripted_driver import FORGETFUL, ScriptedDriver

LONG_S = 90
"""Longer than the tombstones' grace."""
PAGE = 2
"""Records per page of a transfer: so small that a few records take a while."""

OUTLINES = (
    "interrupt stop join change leave",
    "change stop join change wait_long leave",
    "write stop join write wait_long leave",
    "write stop write stop restart write wait_long restart",
    "write wipe write",
)
"""Each scene follows one of these, but leaves out some steps and inserts others."""


class WrittenKey:
    """A key that is written at `quorum` or `all`, by one operation at a time. `allowed`: the possible results
    of a read, which are the latest acknowledged value, and later ones whose outcome is unknown."""

    def __init__(self, key: str) -> None:
        self.key = key
        self.allowed: list[bytes | None] = [None]
        self.busy = False

    def done(self, value: bytes | None, response: Response | None) -> None:
        self.busy = False
        self.allowed = [value] if isinstance(response, Done) else [*self.allowed, value]


class MembershipScene:
    """`found` describes each violation, `log` the whole scene."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.log: list[str] = []
        self.found: list[str] = []
        self.cluster = ScriptedDriver(
            self.rng.choice((3, 4, 5)), replace(FORGETFUL, compare_nanos=5 * SECOND)
        )
        self.cluster.is_lost = self._is_lost
        self.cut: frozenset[str] = frozenset()
        """Two nodes that cannot reach each other."""
        self.losses: dict[tuple[str, str], type] = {}
        """By (key, node), the kind of messages about that key that do not reach the node."""
        keys = [str(key) for key in self.rng.sample(range(1_000_000), 16)]
        self.registers = [RegisterClients(self.cluster, "linearizable", key) for key in keys[:4]]
        self.data = [WrittenKey(key) for key in keys[4:]]
        self.stopped_at: dict[str, int] = {}
        self.has_wiped = False
        self.moving = False
        self.latest = ""
        """The node that was asked last."""

    def play(self) -> None:
        with patch("stormcellar.store.core.ownership.transfer.PAGE", PAGE):
            for name in self.rng.choices(OUTLINES, (6, 1, 1, 2, 4))[0].split():
                step = getattr(self, f"_{name}")
                if self.rng.random() < 0.9 and step in self._possible_steps():
                    step()
                if self.rng.random() < 0.2:
                    self.rng.choice(self._possible_steps())()
            self._end()

    def _possible_steps(self) -> list[Callable[[], None]]:
        """At most two nodes are stopped at a time."""
        stopped = self.cluster.stopped
        steps = [self._interrupt, self._change, self._write, self._cut_off]
        if stopped:
            steps += [self._wait_long, self._restart]
        if len(self._running_owners()) > 2 and len(stopped) < 2:
            steps += [self._stop]
        if not self.moving:
            steps += [self._join]
            if len(self.cluster.newest().names) > 3:
                steps += [self._leave]
            if not stopped and not self.has_wiped and len(self.cluster.names) > 3:
                steps += [self._wipe]
        return steps

    # Steps ------------------------------------------------------------------------------------------------

    def _interrupt(self) -> None:
        """One node begins an operation on each register, and some of its messages are lost. Its ballots are
        ahead, and one other node is cut off from it."""
        node = self._any_node()
        self._cut_off(node)
        for _ in range(self.rng.choice((0, 50, 50, 50))):
            self.registers[0].invoke(node, "write")
            self.cluster.run_for(0.01)
        for clients in self.registers[1:]:
            self._lose(clients.key, (Prepare, Accept, Accept))
            self._choose_again(node, clients.key)
            self._invoke(clients, node, ("cas", "cas", "cas", "write"))
            self._lose_less(clients.key)
        self.cut = frozenset()

    def _choose_again(self, name: str, key: str) -> None:
        """Begins an identity change, as a repair does. It may leave an old value behind at a high ballot."""
        if name not in self.cluster.stopped:
            node, nanos = self.cluster.nodes[name], SECOND // 4
            c = RequestContext(node, 0, node.now + nanos)
            node.run(
                change_state(c, key, owners(c, key), lambda same: (same, None), True), nanos, lambda _: None
            )

    def _change(self) -> None:
        """Each register is changed or read once, by any node."""
        for clients in self.registers[1:]:
            self._invoke(clients, self._any_node(), ("write", "write", "delete", "cas", "read"))

    def _invoke(self, clients: RegisterClients, node: str, kinds: tuple[str, ...]) -> None:
        f = self.rng.choice(kinds)
        self._log(f"{node}: {f} {clients.key}{self._described_losses(clients.key)}")
        clients.invoke(node, f)
        self.cluster.run_for(0.3)

    def _write(self) -> None:
        """Write or delete some values. Some writes lose messages, and continue during the next steps."""
        node, level = self._any_node(), self.rng.choice(("quorum", "all"))
        for written in self.rng.sample(self.data, self.rng.randint(1, len(self.data))):
            if written.busy:
                continue
            key, is_slow = written.key, self.rng.random() < 0.3
            if is_slow:
                self._lose(key, (Store,))
            value = None if written.allowed != [None] and self.rng.random() < 0.6 else b"%d" % len(self.log)
            body = Delete(key, level) if value is None else Put(key, value, level)
            self._log(f"{node}: {body}{self._described_losses(key)}")
            written.busy = True
            self.cluster.ask(node, body, partial(written.done, value), 60_000 if is_slow else 300)
            self.cluster.run_for(0.1 if is_slow else 0.4)

    def _cut_off(self, node: str = "") -> None:
        node = node or self._any_node()
        self.cut = frozenset((node, self.rng.choice([name for name in self.cluster.names if name != node])))
        self._log(f"cut off from each other: {' and '.join(sorted(self.cut))}")

    def _wait_long(self) -> None:
        self._log("wait for long")
        self.cluster.run_for(LONG_S)

    def _stop(self) -> None:
        running = self._running_owners()
        node = self.latest if self.latest in running and self.rng.random() < 0.7 else self.rng.choice(running)
        self._log(f"{node} stops")
        self.stopped_at[node] = self.cluster.now
        self.cluster.stop(node)

    def _restart(self) -> None:
        """The node's clock may have stopped meanwhile; then it is corrected after 10 s."""
        cluster = self.cluster
        node = self.rng.choice(sorted(cluster.stopped))
        if self.rng.random() < 0.5:
            cluster.clock_lag[node] = cluster.now - self.stopped_at[node]
        self._log(f"{node} restarts{', its clock is behind' if node in cluster.clock_lag else ''}")
        cluster.restart(node)
        for _ in range(self.rng.choice((0, 10_000))):
            epoch = cluster.nodes[node].epoch
            if not cluster.advance() or epoch == cluster.newest().epoch:
                break
        self._read_all()
        if node in cluster.clock_lag:
            cluster.run_for(10)
            cluster.clock_offsets[node] += cluster.clock_lag.pop(node)

    def _join(self) -> None:
        cluster, owners = self.cluster, self.cluster.newest().names
        gone = [node for node in cluster.names if node not in (*owners, *cluster.stopped)]
        node = self.rng.choice(gone) if gone else f"n{len(cluster.names) + 1}"
        if not gone:
            cluster.add(node, with_seeds=False)
        self._request("join", node=node, birth=cluster.instance_id(node), address=node)
        cluster.run_for(self.rng.choice((0.001, 20, 20, 20)))

    def _leave(self) -> None:
        """Mostly the node that joined last leaves, while another restarts."""
        owners = self.cluster.newest().names
        self._request("leave", node=self.rng.choice((self.rng.choice(owners), owners[-1], owners[-1])))
        self.cluster.run_for(self.rng.choice((0.001, 0.01, 1)))
        if self.cluster.stopped and self.rng.random() < 0.8:
            self._restart()
        self.cluster.run_for(self.rng.choice((0.01, 1, 20)))

    def _wipe(self) -> None:
        """All other nodes run, so each of its keys has a majority left."""
        node = self._any_node()
        self.has_wiped = True
        self._log(f"{node} loses its disk")
        self.cluster.wipe(node)
        self.cluster.run_for(20)
        for written in self.data:
            self._lose_less(written.key)
        self.cluster.run_for(1)
        self._read_all()

    # Checks -------------------------------------------------------------------------------------------------

    def _read_all(self) -> None:
        for written in self.rng.sample(self.data, len(self.data)):
            if not written.busy:
                self._read(written, self._any_node())

    def _read(self, written: WrittenKey, node: str) -> None:
        """Read the value, without the answer of one random node."""
        silent = written.key, self.rng.choice(self.cluster.names)
        self.losses[silent] = Fetch
        answers: list[Response | None] = []
        self.cluster.ask(node, Get(written.key, "quorum"), answers.append, 300)
        while not answers and self.cluster.advance():
            pass
        del self.losses[silent]
        if answers and isinstance(answers[0], Found) and answers[0].value not in written.allowed:
            self._log(f"{node}: {written.key} is {answers[0].value!r}, allowed {written.allowed}")
            self.found.append(self.log[-1])

    def _end(self) -> None:
        """All nodes restart, and each of them reads all keys."""
        self.cut = frozenset()
        self.losses.clear()
        for node in sorted(self.cluster.stopped):
            self.cluster.restart(node)
        for _ in range(60):
            exchange_epochs(self.cluster)
            self.cluster.run_for(2)
            if not self.cluster.newest().joint and not self.cluster.waiting:
                break
        exchange_epochs(self.cluster)
        self.cluster.run_for(2)
        for node in self.cluster.newest().names:
            for clients in self.registers:
                clients.invoke(node, "read")
                self.cluster.run_for(0.1)
            for written in self.data:
                self._read(written, node)
        self.found += [
            f"{one.key} is not linearizable" for one in self.registers if not one.is_linearizable()
        ]

    # Faults and logging -------------------------------------------------------------------------------------

    def _any_node(self) -> str:
        """A running owner with a correct clock."""
        running = self._running_owners()
        self.latest = self.rng.choice([node for node in running if node not in self.cluster.clock_lag])
        return self.latest

    def _running_owners(self) -> list[str]:
        return [node for node in self.cluster.newest().names if node not in self.cluster.stopped]

    def _is_lost(self, source: str, peer: str, message: object) -> bool:
        key = getattr(message, "key", "")
        return self.cut == {source, peer} or self.losses.get((key, peer)) is type(message)

    def _lose(self, key: str, kinds: tuple[type, ...]) -> None:
        """From now on, messages of a random kind about `key` do not reach some nodes."""
        for node in self.cluster.names:
            if self.rng.random() < 0.7:
                self.losses[key, node] = self.rng.choice(kinds)

    def _lose_less(self, key: str) -> None:
        """All messages about a register arrive again, and those about a value on some nodes."""
        for of, node in list(self.losses):
            if of == key and (self.losses[of, node] is not Store or self.rng.random() < 0.5):
                del self.losses[of, node]

    def _described_losses(self, key: str) -> str:
        lost = [f"{kind.__name__} to {node}" for (of, node), kind in self.losses.items() if of == key]
        return f", without {', '.join(lost)}" if lost else ""

    def _request(self, action: str, **arguments: str) -> None:
        by = self.rng.choice(self._running_owners())
        self._log(f"{by}: {action} {arguments['node']}")
        self.moving = True

        def done(response: Response | None) -> None:
            self.moving = False

        self.cluster.ask_admin(by, action, done, **arguments)

    def _log(self, text: str) -> None:
        self.log.append(f"{self.cluster.now / SECOND:8.3f} s  {text}")
