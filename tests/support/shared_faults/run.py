"""`python -m tests.support.shared_faults.run SEED FOLDER` prints any violation, and the events."""

import json
import os
import random
import shutil
import signal
import sys
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from stormcellar.store.persistence.files import founding_order
from tests.support.shared_faults import faults
from tests.support.shared_faults.lab import Node, Violation, fork_kv, until

STEPS = 5
NODES_MAX = 4
LEVELS = ("linearizable", "quorum")
PATIENT = "timeout_ms=20000"


class Backup(NamedTuple):
    nodes: list[Node]
    acknowledged: dict[str, bytes]


class Run:
    """Each step begins and ends with a cluster whose nodes all serve, unless the run `is_over`."""

    def __init__(self, seed, folder):
        self.rng = random.Random(seed)
        self.folder = Path(folder)
        self.events = []
        self.first = [Node(folder, number + 1) for number in range(self.rng.choice((1, 3, 3, 3)))]
        self.nodes = list(self.first)
        self.acknowledged = {}
        """The values, by the paths that read them."""
        self.writes = 0
        self.backup = None
        self.is_over = False

    def play(self):
        for node in self.first:
            node.configure(self.first)
        founding_order(self.rng.choice(self.first).data).touch()
        self.await_service()
        if len(self.first) == 1 and self.rng.random() < 0.7:
            self.join()
        steps = {
            self.restart: 2,
            self.join: 1,
            self.back_up_or_restore: 4,
            self.meet_other_cluster: 1,
            self.fail_reads: 2,
            self.leave_unfinished_writes: 2,
            self.damage_files: 5,
            self.lose_disks: 2,
        }
        for step in self.rng.choices(list(steps), list(steps.values()), k=STEPS):
            self.write()
            step()
            if self.is_over:
                return
            self.await_service()
            self.check_all_keys()

    # Clients -----------------------------------------------------------------------------------------

    def insist(self, method, path, body=None, context=""):
        """Repeats a request until a node decides it."""

        def decided():
            for node in self.nodes:
                node.start()
                if 0 < (reply := node.ask(method, path, body, context)).status < 500:
                    return reply
            return None

        return until(f"a node decides {method} {path}", decided)

    def write(self):
        for _ in range(8):
            self.writes += 1
            rng = random.Random(self.writes)
            path, value = (
                f"/kv/k{self.writes}?level={rng.choice(LEVELS)}",
                rng.randbytes(rng.choice((9, 900))),
            )
            if (reply := self.insist("PUT", path, value)).status != 204:
                raise Violation(f"a write has failed: {reply}")
            self.acknowledged[path] = value

    def check_reply(self, path, reply):
        if 0 < reply.status < 500 and (reply.status, reply.body) != (200, self.acknowledged[path]):
            raise Violation(f"{path} was acknowledged, but a read returns {reply.status} {reply.body[:80]}")

    def check_all_keys(self):
        for path in self.acknowledged:
            self.check_reply(path, self.insist("GET", path))

    def check_nothing_is_absent(self):
        """Is for a cluster that may refuse to serve."""
        for node in self.nodes:
            for path in list(self.acknowledged)[-8:]:
                self.check_reply(path, node.ask("GET", f"{path}&timeout_ms=100"))

    # Waiting -----------------------------------------------------------------------------------------

    def await_service(self):
        """Starts the nodes that are down, again and again, as systemd would."""

        def is_whole():
            for node in self.nodes:
                node.start()
            statuses = [node.status() for node in self.nodes]
            return all(map(self.has_settled, statuses)) and all(node.is_healthy() for node in self.nodes)

        until("all nodes serve", is_whole)

    def has_settled(self, status):
        is_stable = status.get("owners") == [node.name for node in self.nodes] and "moving" not in status
        return (
            is_stable and status["cluster_id"] and status["data"]["counted"] and "awaits_peers" not in status
        )

    def await_decisions(self, hit):
        """Starts the nodes, and waits until each has stopped, serves, or waits for what will not come."""

        def has_decided(node):
            status = node.status()
            is_waiting = status.get("standing") in ("empty", "lost", "amnesia", "forgotten", "newcomer")
            return not node.is_running or status.get("serves") or (is_waiting and "damage" not in status)

        def is_stuck(node):
            return "damage" in (status := node.status()) and "moving" in status

        for node in hit:
            node.start()
        for node in hit:
            until(f"{node} has decided", lambda node=node: has_decided(node) or is_stuck(node))

    # Steps -------------------------------------------------------------------------------------------

    def stop_some(self, what, how=signal.SIGKILL):
        count = self.rng.choice((1, 2, len(self.nodes)))
        hit = self.rng.sample(self.nodes, min(count, len(self.nodes)))
        self.events.append(f"{what}: {hit} of {self.nodes}")
        for node in hit:
            node.stop(how)
        return hit

    def tolerates(self, hit):
        """A cluster that began with one node has one replica of each key."""
        return len(hit) == 1 and len(self.first) == 3

    def restart(self):
        how = self.rng.choice((signal.SIGTERM, signal.SIGKILL))
        self.stop_some(f"restart after {how.name}", how)

    def join(self):
        if len(self.nodes) < NODES_MAX:
            self.nodes.append(Node(self.folder, len(self.nodes) + 1))
            self.events.append(f"{self.nodes[-1]} joins")
            self.nodes[-1].configure(self.first)
            self.await_service()

    def keep_records_through(self, hit, fault):
        before = [node.quarantines() for node in hit]
        fault()
        self.await_service()
        if [node.quarantines() for node in hit] != before:
            raise Violation("intact records were set aside")

    def fail_reads(self):
        """A node only has tables after its first restart."""

        def fault():
            self.await_service()
            for node in hit:
                node.stop()
                node.reads_fail.touch()
            self.await_decisions(hit)
            self.check_nothing_is_absent()
            for node in hit:
                node.reads_fail.unlink()

        hit = self.stop_some("reads fail during one start")
        self.keep_records_through(hit, fault)

    def leave_unfinished_writes(self):
        def fault():
            for node in hit:
                faults.leave_unfinished_write(node, self.rng)

        hit = self.stop_some("an unfinished write")
        self.keep_records_through(hit, fault)

    def damage_files(self):
        """If the cluster cannot rebuild the nodes, it must come back once their files are repaired."""
        damage, pattern = self.rng.choice(faults.DAMAGES), self.rng.choice(faults.ENGINE_FILES)
        self.restart_for_tables()
        hit = self.stop_some(f"{damage.__name__} in {pattern}")
        intact = {node: faults.files_of(node) for node in hit}
        for node in hit:
            damage(faults.latest(node, pattern), self.rng)
        if self.tolerates(hit):
            return
        damaged = {node: faults.files_of(node) for node in hit}
        before = {node: node.quarantines() for node in hit}
        self.await_decisions(hit)
        self.check_nothing_is_absent()
        for node in hit:
            node.stop()
        unchanged = [node for node in hit if faults.files_of(node) == damaged[node]]
        if unchanged != hit:
            # A node that has not noticed its damage yet has written to its files, so they cannot be repaired.
            # But if all have given up their records, the cluster must have been able to rebuild them.
            self.is_over = any(node.quarantines() == before[node] for node in hit)
            return
        self.events.append("the files are repaired")
        for node in hit:
            for file, content in intact[node].items():
                file.write_bytes(content)

    def restart_for_tables(self):
        """A start turns the log into a table."""
        for node in self.nodes:
            if not any(node.records.glob("*.sst")):
                node.stop()
        self.await_service()
        self.write()

    def lose_disks(self):
        hit = self.stop_some("the disk is lost")
        for node in hit:
            faults.lose_disk(node, self.rng)
        if self.tolerates(hit):
            return
        self.await_decisions(hit)
        self.check_nothing_is_absent()
        if self.backup is None:
            self.is_over = True
        else:
            self.restore()

    def kv(self, *words):
        if os.waitpid(fork_kv(words, self.folder / "kv.log"), 0)[1]:
            raise Violation(f"kv {words[0]} has failed: {(self.folder / 'kv.log').read_text()}")

    def back_up_or_restore(self):
        if self.backup is None:
            self.back_up()
            self.await_service()
            if self.rng.random() < 0.5:
                return
        self.restore_behind_clients()

    def back_up(self):
        self.events.append("a backup")
        for node in self.nodes:
            node.stop(signal.SIGTERM)
        for node in self.nodes:
            shutil.copytree(node.data, self.folder / "backup" / node.name)
        self.backup = Backup(list(self.nodes), dict(self.acknowledged))

    def restore(self):
        self.events.append("the backup is restored")
        for node in self.nodes:
            node.stop()
            shutil.rmtree(node.data, ignore_errors=True)
        self.nodes, self.acknowledged = list(self.backup.nodes), dict(self.backup.acknowledged)
        for node in self.nodes:
            shutil.copytree(self.folder / "backup" / node.name, node.data)
        self.kv("restore", *[node.config for node in self.nodes])
        self.await_service()

    def restore_behind_clients(self):
        """What a client has kept from before must neither replace a later sibling nor skip a later event."""
        cart, stream = f"/kv/carts/{self.writes}?{PATIENT}", f"log/{self.writes}"
        self.insist("PUT", cart, b"earlier")
        context = self.insist("GET", cart).context
        self.insist("POST", f"/streams/{stream}?{PATIENT}", b'{"type": "earlier"}')
        following = f"/streams?prefix={stream}&{PATIENT}"
        position = json.loads(self.insist("POST", following, b"{}").body.splitlines()[-1])["position"]
        self.restore()
        self.insist("PUT", cart, b"later")
        self.insist("PUT", cart, b"from an old context", context)
        if b"later" not in (found := self.insist("GET", cart).body):
            raise Violation(f"a context from before the restore has replaced a later sibling: {found}")
        self.insist("POST", f"/streams/{stream}?{PATIENT}", b'{"type": "later"}')
        followed = self.insist("POST", following, json.dumps(position).encode())
        if followed.status == 200 and b"later" not in followed.body:
            raise Violation("a follower from before the restore has skipped a later event")

    def meet_other_cluster(self):
        """One node runs on a copy of its directory that has another cluster's id."""
        if len(self.nodes) == 1:
            return
        stranger, *others = self.rng.sample(self.nodes, len(self.nodes))
        self.events.append(f"another cluster takes the place of {stranger}")
        stranger.stop()
        own = stranger.data.rename(self.folder / "own")
        shutil.copytree(own, stranger.data)
        self.kv("restore", stranger.config)
        stranger.start()
        for node in others:
            until(f"{node} has met the other cluster", lambda node=node: node.status().get("strangers"))
            until(f"{node} fails its health check", lambda node=node: not node.is_healthy())
            if node.ask("PUT", "/kv/disputed", b"value").status == 204:
                raise Violation(f"{node} acknowledges a write although another cluster is among its owners")
        stranger.stop()
        shutil.rmtree(stranger.data)
        own.rename(stranger.data)


def main():
    run = Run(int(sys.argv[1]), sys.argv[2])
    try:
        run.play()
    except Violation as violation:
        print(violation, *run.events, sep="\n")
        for node in run.nodes:
            print(*node.log.read_text().splitlines()[-8:], sep="\n")
    finally:
        for node in run.nodes:
            with suppress(Violation):
                node.stop()


if __name__ == "__main__":
    main()
