"""An operator who errs, as a fault of cold_runs.py. Each mistake must be refused clearly, or do no harm.

The operator only makes one mistake at a time, in a cluster that is otherwise healthy, and notices it after a
few seconds. The run's last reads show any harm.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from stormcellar.store.core.machine import TimerFired, WrongDirectory
from stormcellar.store.core.messages import Admin, Failed, Ping
from stormcellar.store.core.replica import ACCEPTOR, DATA
from tests.support.random_driver import ADMIN_MS, MemoryDisk
from tests.support.visitors import VISITOR, Directory, copy_of, foreign_directory

if TYPE_CHECKING:
    from tests.support.cold_runs import ColdRun


class ErringOperator:
    def __init__(self, run: ColdRun) -> None:
        self._run = run
        self._cluster = run.cluster
        self._rng = run.rng
        self.mistakes: tuple[Callable[[], None], ...] = (
            self.add_tried_node,
            self.start_node_from_before_restore,
            self.roll_back,
            self.start_copy,
            self.bring_back_replaced_directory,
            self.repeat_command,
            self.interrupt_command,
        )

    # Directories of other clusters -------------------------------------------------------------------

    def add_tried_node(self) -> None:
        """A new machine has been tried as a cluster of its own."""
        self._start_stranger("tried", ("tried",), VISITOR)

    def start_node_from_before_restore(self) -> None:
        """Its cluster had the same configuration. It may take the place of the restored node of its name."""
        first = tuple([member.name for member in self._cluster.first.owners])
        name = self._rng.choice([*first, "forgotten"])
        self._start_stranger(name, first, name if name in first else VISITOR)

    def _start_stranger(self, name: str, first: tuple[str, ...], address: str) -> None:
        cluster, rng = self._cluster, self._rng
        self._run.calm_down()
        keys = [register.key for register in rng.sample(self._run.registers, 4)]
        directory = foreign_directory(name, first, keys, cluster.newest().epoch + rng.choice((-99, 0, 2, 2)))
        has_id = rng.random() < 0.6
        if not has_id:
            directory = directory.as_of_earlier_release()
        cluster.note(f"{name} starts on a directory of another cluster, {'with' if has_id else 'without'} id")
        before = _keys(directory.disk)
        # A node that has never been an owner would rightly follow any cluster that reaches it.
        away = [each for each, node in cluster.nodes.items() if each == address or not node.identity.kin]
        for each in away:
            cluster.stop(each)
        try:
            with cluster.visited_by(directory, address):
                self._ask_stranger_to_join(name, address)
        except WrongDirectory as error:
            cluster.note(f"{name} refuses to start: its directory {error}")
        if _keys(directory.disk) != before:
            cluster.found.append(f"the keys of the stranger {name} have changed")
        for each in away:
            cluster.restart(each)

    def _ask_stranger_to_join(self, name: str, address: str) -> None:
        cluster = self._cluster
        epoch = cluster.nodes[VISITOR].epoch
        self._run.operate()
        cluster.run_for(self._rng.choice((0, 3)))
        birth = cluster.instance_id(VISITOR)
        response = cluster.admin(self._run.coordinator(), "join", node=name, birth=birth, address=address)
        if not (isinstance(response, Failed) and response.code == "bad-request"):
            cluster.found.append(f"the join of the stranger {name} is not refused: {response}")
        self._run.operate()
        cluster.run_for(3)
        if cluster.nodes[VISITOR].epoch != epoch:
            cluster.found.append(f"the stranger {name} has adopted another layout")

    # Older copies ------------------------------------------------------------------------------------

    def roll_back(self) -> None:
        """A node is reset to a snapshot. One owner has missed the latest writes, and it may have been away
        ever since the snapshot, so that only the others can tell."""
        cluster, rng = self._cluster, self._rng
        self._run.calm_down()
        name, behind = rng.sample(cluster.newest().names, 2)
        directory, is_ignorant = copy_of(cluster, name), rng.random() < 0.5
        if is_ignorant:
            cluster.stop(behind)
        self._outgrow(directory)
        cluster.note(f"{behind} misses writes, and {name} is rolled back")
        if not is_ignorant:
            cluster.stop(behind)
        self._run.operate()
        cluster.run_for(1)
        cluster.stop(name)
        cluster.restart(behind)
        with self._run.without_losses():
            if not is_ignorant and rng.random() < 0.7:
                cluster.split([VISITOR, behind], [each for each in cluster.names if each != behind])
            with cluster.visited_by(directory, name):
                self._use_older_copy(behind)
        cluster.restart(name)
        if rng.random() < 0.3:
            self._run.wipe(name)

    def start_copy(self) -> None:
        """A machine is cloned, and the clone starts beside the original."""
        cluster = self._cluster
        self._run.calm_down()
        name, other = self._rng.sample(cluster.newest().names, 2)
        directory = copy_of(cluster, name)
        self._outgrow(directory)
        cluster.note(f"a copy of {name} starts at another address")
        with self._run.without_losses(), cluster.visited_by(directory):
            self._use_older_copy(other)
        if name not in cluster.serving():
            cluster.found.append(f"{name} was displaced by its copy")

    def _outgrow(self, directory: Directory) -> None:
        """The node goes on after the copy, until all running nodes have seen that."""
        cluster, name = self._cluster, directory.name
        with self._run.without_losses():
            self._run.operate()
            if self._rng.random() < 0.5 or _keys(cluster.disks[name]) == _keys(directory.disk):
                cluster.crash(name)
            cluster.run_for(2.5)
            for peer in cluster.names:
                cluster.nodes[name].send(peer, Ping(0, cluster.nodes[name].epoch, ()))
            cluster.step(name, TimerFired(0))
            cluster.run_for(1.5)

    def _use_older_copy(self, other: str) -> None:
        cluster = self._cluster
        for _ in range(2):
            for register in self._run.registers:
                register.invoke(self._rng.choice((VISITOR, other)), "read")
            cluster.run_for(1.2)
        if cluster.nodes[VISITOR].status()["standing"] != "rolled-back":
            cluster.found.append(f"the older copy of {cluster.nodes[VISITOR].name} was not noticed")
        cluster.heal()

    def bring_back_replaced_directory(self) -> None:
        """A node has been rebuilt on a new disk, and then the old disk is put back."""
        cluster = self._cluster
        self._run.calm_down()
        name = self._rng.choice(cluster.newest().names)
        directory = copy_of(cluster, name)
        if not self._run.wipe(name):
            return
        self._run.calm_down()
        self._run.operate()
        cluster.run_for(self._rng.choice((1, 20)))
        if self._run.members.tolerates_a_wipe() and not cluster.newest().joint:
            cluster.note(f"{name} gets its old disk back")
            cluster.disks[name], cluster.unsynced[name] = directory.disk, []
            cluster.crash(name)
            self._run.operate()
            self._run.calm_down()

    # Commands ----------------------------------------------------------------------------------------

    def repeat_command(self) -> None:
        """An earlier command is sent again, perhaps long after it has finished, and through two nodes."""
        cluster = self._cluster
        if cluster.commands:
            command: Admin = self._rng.choice(cluster.commands)
            cluster.note(f"the operator repeats {command}")
            for node in self._rng.choices(cluster.names, k=2):
                cluster.ask(node, command, self._run.members.responses.append, ADMIN_MS)
            self._run.operate()

    def interrupt_command(self) -> None:
        cluster = self._cluster
        before = {*cluster.waiting}
        self._run.change_members()
        for client in sorted(cluster.waiting.keys() - before):
            cluster.note("the operator interrupts that")
            cluster.disconnect(client)


def _keys(disk: MemoryDisk) -> dict[str, object]:
    """The content of the clients' keys, without the promises that a node makes to itself."""
    return {
        key: getattr(record, "state", record)
        for key, record in disk.items()
        if key.startswith((DATA, ACCEPTOR)) and key[2:3] != "\0"
    }
