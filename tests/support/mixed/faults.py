"""The faults and the operator's commands that a mixed run adds to those of cold_runs.py and full_runs.py."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from unittest.mock import patch

from msgspec.structs import replace

from stormcellar.store.core import reserve
from stormcellar.store.core.machine import DiskFull
from stormcellar.store.core.messages import (
    RESERVED,
    Accept,
    Accepted,
    Forward,
    Forwarded,
    Inquire,
    Prepare,
    Settle,
    Store,
    Stored,
)
from stormcellar.store.core.options import SECOND
from stormcellar.store.core.replica import ACCEPTOR, DATA, PROMISE
from tests.support.random_driver import EPOCH
from tests.support.visitors import VISITOR, copy_of

if TYPE_CHECKING:
    from tests.support.mixed.run import MixedRun

UNHEARD: Final = (Accept, Accept, Accepted, Prepare, Inquire, Forward, Forwarded, Settle, Store, Stored)
NODES_MAX: Final = 7


class Faults:
    """Most of them hit a node that is at work on a request. Messages of the type `unheard` are often lost."""

    def __init__(self, run: MixedRun) -> None:
        self._run, self._cluster, self._rng = run, run.cluster, run.rng
        self.unheard: type | None = None

    def end_all(self) -> None:
        self.unheard = None
        for name in self._cluster.names:
            self._cluster.clock_offsets[name] = EPOCH

    def _busy_node(self) -> str:
        running = self._cluster.running()
        busy = [node for node, _ in self._cluster.waiting.values() if node in running]
        return self._rng.choice(busy if busy and self._rng.random() < 0.6 else running or self._cluster.names)

    # Faults ------------------------------------------------------------------------------------------

    def crash(self) -> None:
        cluster = self._cluster
        victims = cluster.running() if self._rng.random() < 0.2 else [self._busy_node()]
        cluster.note(f"these crash: {victims}")
        for name in victims:
            if name not in cluster.stopped:
                cluster.crash(name)

    def stop_or_restart(self) -> None:
        cluster = self._cluster
        if cluster.stopped:
            cluster.restart(self._rng.choice(sorted(cluster.stopped)))
        else:
            cluster.stop(self._busy_node())
        cluster.note(f"stopped: {sorted(cluster.stopped)}")

    def cut_or_heal(self) -> None:
        """Cuts a node off from some others, perhaps only in one direction."""
        cluster, rng = self._cluster, self._rng
        if cluster.cut:
            cluster.heal()
        else:
            node = self._busy_node()
            others = [name for name in cluster.names if name != node]
            cluster.split([node], rng.choice((others, rng.sample(others, rng.randint(1, len(others))))))
            if rng.random() < 0.3:
                cluster.cut = {link for link in cluster.cut if link[1] == node}
        cluster.note(f"cut: {sorted(cluster.cut)}")

    def disconnect(self) -> None:
        if self._cluster.waiting:
            self._cluster.disconnect(self._rng.choice(list(self._cluster.waiting)))

    def deafen(self) -> None:
        self.unheard = self._rng.choice(UNHEARD) if self.unheard is None else None
        self._cluster.note(f"often lost: {self.unheard}")

    def set_clock(self) -> None:
        """Only the clock of n1 is ever wrong, because a TTL needs a majority of right ones."""
        seconds = self._rng.choice((0, -3_600, -2, 2, 3_600))
        self._cluster.note(f"the clock of n1 is off by {seconds} s")
        self._cluster.clock_offsets["n1"] = EPOCH + seconds * SECOND

    def wipe(self) -> None:
        node = self._busy_node()
        if node in self._cluster.newest().names:
            self._run.wipe(node)

    def rot(self) -> None:
        """Damages many of one node's records, while all other replicas are intact."""
        cluster, name = self._cluster, self._rng.choice(self._cluster.newest().names)
        if not self._run.can_lose_data() or name not in cluster.running():
            return
        records = [key for key in cluster.disks[name] if key.startswith((DATA, ACCEPTOR, PROMISE))]
        owned = [
            key for key in records if key[2] != RESERVED and name in cluster.newest().replicas(key[2:])[0]
        ]
        cluster.note(f"records of {name} are damaged")
        cluster.damage(name, [key for key in owned if self._rng.random() < 0.6])

    # The operator ------------------------------------------------------------------------------------

    def maintain(self) -> None:
        """A new bucket gives existing keys more replicas."""
        cluster = self._cluster
        action, arguments = self._rng.choice(
            (
                ("repair", {}),
                ("scrub", {}),
                ("revisions", {"above": str(cluster.now // 1_000)}),
                (
                    "bucket",
                    {
                        "bucket": self._rng.choice(("shared", "lww")),
                        "n": self._rng.choice("345"),
                        "conflict": "lww",
                    },
                ),
            )
        )
        cluster.note(f"the operator asks for {action}")
        cluster.ask_admin(self._run.coordinator(), action, lambda response: None, **arguments)

    def edit_configuration(self) -> None:
        """A node restarts with a wrong address for one of its peers."""
        cluster, node = self._cluster, self._busy_node()
        if node in cluster.stopped or not 0 < cluster.options.probe_nanos <= SECOND:
            return
        peer = self._rng.choice([name for name in cluster.names if name != node])
        cluster.note(f"{node} restarts with a wrong address for {peer}")
        with patch.object(cluster, "options", replace(cluster.options, peers={peer: "elsewhere"})):
            cluster.crash(node)

    def upgrade_with_step_back(self) -> None:
        """One node still runs a release without identities. Before its turn, another one is started from a
        backup by that release, while a third, which has missed writes, needs votes."""
        cluster, run = self._cluster, self._run
        [last] = cluster.of_earlier_release
        cluster.run_for(2)
        name, other = self._rng.sample([name for name in cluster.names if name != last], 2)
        backup = copy_of(cluster, name).as_of_earlier_release()
        cluster.note(f"{other} misses writes, and {name} goes back to an earlier release")
        cluster.stop(other)
        run.operate()
        cluster.stop(name)
        cluster.restart(other)
        cluster.of_earlier_release.add(VISITOR)
        with run.without_losses(), cluster.visited_by(backup, name):
            cluster.run_for(1.5)
            for register in run.registers:
                register.invoke(other, "read")
            cluster.run_for(0.5)
        cluster.of_earlier_release.clear()
        cluster.restart(name)
        cluster.note(f"{last} is upgraded")
        cluster.crash(last)

    def overrule(self) -> None:
        """A coordinator is cut off, and the operator decides its transactions."""
        cluster, node = self._cluster, self._busy_node()
        cluster.note(f"{node} is cut off, and the operator decides its transactions")
        cluster.isolate(node)
        cluster.wait_for(self.in_doubt, 1.5)
        for transaction in self.in_doubt():
            self.resolve(transaction, self._rng.choice(("commit", "abort")))
        cluster.run_for(self._rng.choice((0.01, 0.3)))
        cluster.heal()

    def in_doubt(self) -> list[str]:
        locks = [
            component
            for name in self._cluster.running()
            for component in self._cluster.nodes[name]._components
        ]
        statuses = [component.status() for component in locks if type(component).__name__ == "Locks"]
        return sorted(
            {each["transaction"] for status in statuses for each in status["transactions_in_doubt"]}
        )

    def resolve(self, transaction: str, decision: str) -> None:
        self._run.overruled[transaction.partition("/")[0]] = self._cluster.now
        arguments = {"transaction": transaction, "decision": decision}
        self._cluster.ask_admin(self._run.coordinator(), "resolve", lambda response: None, **arguments)

    def join_during_stuck_move(self) -> None:
        """An owner leaves, but the others have no room for its keys, so the operator adds a node."""
        cluster, run = self._cluster, self._run
        run.calm_down()
        owners = cluster.newest().names
        if len(owners) <= 3 or len(cluster.names) >= NODES_MAX:
            return
        cluster.note("a node joins while a move waits for room")
        with patch.object(reserve, "MOVED_BYTES_MAX", 0):
            for name in owners:
                cluster.step(name, DiskFull(True, has_reserve=True))
            cluster.ask_admin(owners[0], "leave", lambda response: None, node=self._rng.choice(owners[1:]))
            cluster.run_for(2)
            cluster.add(f"n{len(cluster.names) + 1}")
            cluster.run_for(4)
            run.operate()
        for name in owners:
            cluster.step(name, DiskFull(False))
        run.calm_down()
