"""Random runs with many cold keys, for the code that copies, repairs, creates and forgets them.

Messages are reordered, lost and duplicated. Nodes crash, stay away for longer than the tombstones'
grace, live on their reserve, lose their disks, join and leave, and the operator makes the mistakes of
mistakes.py. At the end, each key is read with each owner
cut off in turn.
"""

from __future__ import annotations

import random
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from stormcellar.store.core.machine import DiskFull, Effect, Persist
from stormcellar.store.core.messages import (
    Accept,
    AcceptMany,
    Acceptor,
    Admin,
    Ballot,
    Note,
    Record,
    Register,
)
from stormcellar.store.core.options import SECOND, Options
from stormcellar.store.core.replica import ACCEPTOR, PROMISE
from tests.support.cold_keys import Leases, Pairs, Values
from tests.support.mistakes import ErringOperator
from tests.support.move_watch import MoveWatch
from tests.support.random_driver import EPOCH, Done
from tests.support.random_members import RandomMembers
from tests.support.register_clients import RegisterClients
from tests.support.visitors import HostDriver

GRACE_S: Final = 6
REGISTERS: Final = 24
STEPS: Final = 16
OPERATIONS: Final = ("write", "write", "create", "create", "delete", "delete", "cas", "read")
READ_ATTEMPTS: Final = 10


class WatchedCluster(HostDriver):
    """Also checks two rules of Paxos on the disks, because a client rarely sees that one is broken: a ballot
    has one state, and only a move may store a state below the acceptor's promise."""

    def __init__(self, seed: int, nodes: int, options: Options, **more: Any) -> None:
        self.found: list[str] = []
        self.log: list[str] = []
        self.commands: list[Admin] = []
        self._states: dict[tuple[str, Ballot], Register] = {}
        self._moves = MoveWatch(self)
        super().__init__(seed, nodes, options=options, wall=EPOCH, **{"early_timers": 0.002, **more})

    def _random_offset(self) -> int:
        return EPOCH

    def note(self, text: str) -> None:
        self.log.append(f"{self.now / SECOND:8.3f} s  {text}")

    def ask_admin(self, by: str, action: str, done: Done, /, **arguments: str) -> None:
        self.commands.append(Admin(action, arguments))
        super().ask_admin(by, action, done, **arguments)

    def carry_out(self, name: str, effect: Effect) -> None:
        self._watch(name, effect)
        super().carry_out(name, effect)

    def _watch(self, name: str, effect: Effect) -> None:
        if type(effect) is Persist and effect.key.startswith(ACCEPTOR) and type(effect.record) is Acceptor:
            self._check_acceptor(name, effect.key, effect.record)
        self.found += self._moves.violations(name, effect)

    def _check_acceptor(self, name: str, key: str, new: Acceptor) -> None:
        if new.state is None:
            return
        if self._states.setdefault((key, new.accepted), new.state) != new.state:
            self.found.append(f"{key!r} has two states at the ballot {new.accepted}")
        old, separate = self._latest(name, key), self._latest(name, PROMISE + key.removeprefix(ACCEPTOR))
        if not isinstance(old, Acceptor) or self.placement(name).joint:
            return
        promised = max(old.promised, separate.content) if isinstance(separate, Note) else old.promised
        if old.accepted < new.accepted < promised:
            self.found.append(f"{name} has accepted {new.accepted} for {key!r} in spite of its promise")

    def _latest(self, name: str, key: str) -> Record | None:
        unsynced = [persist.record for persist in self.unsynced[name] if persist.key == key]
        return unsynced[-1] if unsynced else self.disks[name].get(key)


class ColdRun:
    """The seed chooses the size of the cluster and of its pages, and leaves out some kinds of steps, because
    one kind hides errors that another causes."""

    def __init__(self, seed: int) -> None:
        draw = random.Random(f"cold keys {seed}")
        options = Options(
            scrub_nanos=0,
            stale_nanos=0,
            compare_nanos=draw.choice((2, 2, 5)) * SECOND,
            tombstone_grace_nanos=GRACE_S * SECOND,
            register_grace_nanos=SECOND if seed % 2 else GRACE_S * SECOND,
            hint_life_nanos=SECOND,
            page_max=(page_max := draw.choice((3, 8, 1000))),
            names_max=page_max,
            outcomes_max=page_max,
        )
        self._set_up(WatchedCluster(seed, draw.choice((3, 4, 5)), options), draw)
        optional = {
            self._wait: 3,
            self._stop_or_restart: 3,
            self._crash: 2,
            self._split: 1,
            self._fill: 1,
            self._wipe_any: 1,
            self._regain: 1,
        }
        self._weights: dict[Callable[[], None], int] = {self.operate: 6, self.change_members: 4}
        self._weights |= {step: weight for step, weight in optional.items() if draw.random() < 0.7}
        self._weights |= dict.fromkeys(draw.sample(ErringOperator(self).mistakes, 3), 1)

    def _set_up(self, cluster: WatchedCluster, draw: random.Random) -> None:
        self.cluster = cluster
        self.rng = cluster.rng
        self.members = RandomMembers(cluster)
        keys = [str(key) for key in draw.sample(range(10**9), REGISTERS)]
        self.registers = [RegisterClients(cluster, "linearizable", key) for key in keys]
        self.values = Values(cluster, "linearizable"), Values(cluster, "quorum")
        self.leases = Leases(cluster)
        self.clients = (*self.values, Pairs(cluster), self.leases)
        self._deaf: dict[str, list[str]] = {}
        """By key, the nodes that get no `Accept` for it."""
        self._full: set[str] = set()
        cluster.is_lost = self._is_lost

    def play(self) -> list[str]:
        """Returns the violations."""
        cluster = self.cluster
        try:
            cluster.run_until(lambda: cluster.serving() == list(cluster.names))
            self.operate()
            for step in self.rng.choices(list(self._weights), list(self._weights.values()), k=STEPS):
                step()
                if cluster.found:
                    return cluster.found
            self.calm_down()
            self._read_everything()
        except Exception as error:  # a node has crashed, or something does not end
            at = traceback.extract_tb(error.__traceback__)[-1]
            cluster.found.append(f"{error!r} ({at.name} in {Path(at.filename).name}, line {at.lineno})")
        found = [violation for clients in self.clients for violation in clients.found]
        found += [f"{each.key} is not linearizable" for each in self.registers if not each.is_linearizable()]
        return found + cluster.found

    # Clients -----------------------------------------------------------------------------------------

    def coordinator(self) -> str:
        return self.rng.choice(self.cluster.serving() or self.cluster.names)

    def operate(self) -> None:
        """Writes new keys, and changes a few old ones. Some changes only reach a minority."""
        cluster, rng = self.cluster, self.rng
        cluster.note("clients write")
        for register in rng.sample(self.registers, rng.choice((2, 6, 16))):
            deaf = rng.choice((0, 1, 1, len(cluster.names) - 1))
            self._deaf[register.key] = rng.sample(cluster.names, deaf)
            register.invoke(self.coordinator(), rng.choice(OPERATIONS))
        for clients in self.clients:
            clients.write(self.coordinator())
        for values in self.values:
            values.write(self.coordinator())
            values.delete(self.coordinator())
        self.leases.renew(self.coordinator())
        cluster.run_for(rng.choice((0.01, 0.3, 0.3)))
        self._deaf.clear()

    def _is_lost(self, source: str, peer: str, message: object) -> bool:
        if type(message) is AcceptMany:
            return any(peer in self._deaf.get(key, ()) for key, _ in message.states)
        return type(message) is Accept and peer in self._deaf.get(message.key, ())

    # Faults ------------------------------------------------------------------------------------------

    def _wait(self) -> None:
        seconds = self.rng.choice((1, 3, 3 * GRACE_S))
        self.cluster.note(f"{seconds} s pass")
        self.cluster.run_for(seconds)

    def change_members(self) -> None:
        self.cluster.note(f"a change of the members {self.cluster.newest().names} is requested")
        self.members.change()
        self.cluster.run_for(self.rng.choice((0.05, 0.15, 0.5)))

    def _stop_or_restart(self) -> None:
        self.members.stop_or_restart()
        self.cluster.note(f"stopped: {sorted(self.cluster.stopped)}")

    def _crash(self) -> None:
        name = self.rng.choice([name for name in self.cluster.names if name not in self.cluster.stopped])
        self.cluster.note(f"{name} crashes")
        self.cluster.crash(name)

    def _split(self) -> None:
        if self.cluster.cut:
            self.cluster.note("all are connected")
            self.cluster.heal()
        else:
            name = self.rng.choice(self.cluster.names)
            self.cluster.note(f"{name} is cut off")
            self.cluster.isolate(name)

    def _fill(self) -> None:
        name = self.rng.choice(sorted(self._full) or self.cluster.names)
        self._full ^= {name}
        self.cluster.note(f"on their reserve: {sorted(self._full)}")
        self.cluster.step(name, DiskFull(name in self._full, name in self._full))

    def _wipe_any(self) -> None:
        self.wipe(self.rng.choice(self.cluster.newest().names))

    def wipe(self, name: str) -> bool:
        """False if the cluster cannot afford that now."""
        if not self.members.tolerates_a_wipe() or self.cluster.newest().joint:
            return False
        self.cluster.note(f"{name} loses its disk")
        self.cluster.wipe(name)
        return True

    def _regain(self) -> None:
        """An owner is away while its keys move to a newcomer, where some are deleted and forgotten. It only
        returns when they move back, so it still has its old records."""
        cluster = self.cluster
        self.calm_down()
        away, asked = self.rng.sample(cluster.newest().names, 2)
        newcomer = f"n{len(cluster.names) + 1}"
        cluster.note(f"{away} is away while {newcomer} joins, and returns when that leaves")
        cluster.stop(away)
        cluster.add(newcomer)
        cluster.run_for(3)
        for register in self.rng.sample(self.registers, REGISTERS // 2):
            register.invoke(asked, "delete")
        for values in self.values:
            values.delete(asked)
        cluster.run_for(3 * GRACE_S)
        cluster.ask_admin(asked, "leave", self.members.responses.append, node=newcomer)
        cluster.run_for(1)
        cluster.restart(away)

    # The end -----------------------------------------------------------------------------------------

    def calm_down(self) -> None:
        """Ends all faults, and waits until no change of the members is in progress."""
        cluster = self.cluster
        cluster.note("all faults end")
        cluster.heal()
        for name in sorted(self._full):
            cluster.step(name, DiskFull(False))
        self._full.clear()
        with self.without_losses():
            self.members.settle()

    @contextmanager
    def without_losses(self) -> Iterator[None]:
        cluster = self.cluster
        usual = cluster.loss, cluster.duplicates, cluster.early_timers
        cluster.loss = cluster.duplicates = cluster.early_timers = 0.0
        yield
        cluster.loss, cluster.duplicates, cluster.early_timers = usual

    def _read_everything(self) -> None:
        cluster = self.cluster
        cluster.loss = cluster.early_timers = 0.0
        owners = cluster.newest().names
        for absent in self.rng.sample(owners, min(len(owners), 3)):
            cluster.note(f"all keys are read without {absent}")
            cluster.isolate(absent)
            self._read_at(self.rng.choice([name for name in owners if name != absent]))
        cluster.heal()
        for _ in range(READ_ATTEMPTS):
            if not (unread := [key for clients in self.clients for key in clients.unread]):
                return
            cluster.run_for(1)
            self._read_at(self.rng.choice(owners))
        cluster.found.append(f"these keys cannot be read at the end: {sorted(unread)}")

    def _read_at(self, node: str) -> None:
        for clients in self.clients:
            clients.read(node)
            self.cluster.run_until(lambda: not self.cluster.waiting)
        for register in self.registers:
            register.invoke(node, "read")
            self.cluster.run_until(lambda: not self.cluster.waiting)
