"""The behaviours of etcd's client and the tasks of its operators, on real nodes."""

import socket
import subprocess
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection

import pytest

from stormcellar.harness.definitions.database.behaviours import behaviours_of, switch_on
from stormcellar.harness.hosts.agent.deadline import wait_until
from stormcellar.systems import Node, Refused
from stormcellar.systems.clients.etcd import SIBLINGS, EtcdClient, ask, span
from stormcellar.systems.etcd import Etcd

pytestmark = [pytest.mark.real, pytest.mark.needs("linux", "etcd")]
BEHAVIOURS = list(behaviours_of(Etcd))


class Cluster:
    def __init__(self, folder, count, stack):
        with ExitStack() as sockets:
            servers = [
                sockets.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(2 * count)
            ]
            ports = [server.getsockname()[1] for server in servers]
        self.nodes = [
            Node(f"n{i + 1}", "127.0.0.1", ports.pop(), str(folder), "127.0.0.1") for i in range(count)
        ]
        self.peers = {node.name: f"http://127.0.0.1:{ports.pop()}" for node in self.nodes}
        self.stack, self.processes = stack, {}
        self.start()

    def start(self):
        for node in self.nodes:
            peer = self.peers[node.name]
            members = ",".join(map("=".join, self.peers.items()))
            words = (
                f"etcd --name {node.name} --listen-client-urls {node.url} --advertise-client-urls {node.url} "
                f"--listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --initial-cluster {members}"
            )
            process = subprocess.Popen(words.split(), cwd=node.home, stderr=subprocess.DEVNULL)
            self.processes[node.name] = self.stack.enter_context(process)
            self.stack.callback(process.kill)
        assert wait_until(self._serves, 120, 0.05)

    def _serves(self):
        with suppress(OSError):
            return all(map(Etcd().healthy, self.nodes))
        return False

    def kill(self):
        for process in self.processes.values():
            process.kill()
            process.wait()

    def client(self, *behaviours):
        client = EtcdClient(Etcd(), self.nodes[0], self.nodes)
        switch_on(client, behaviours)
        return closing(client)

    def metric(self, name):
        with closing(HTTPConnection("127.0.0.1", self.nodes[0].port)) as connection:
            connection.request("GET", "/metrics")
            lines = connection.getresponse().read().decode().splitlines()
        return next(float(line.split()[-1]) for line in lines if line.startswith(name))


@pytest.fixture(scope="module")
def alone(tmp_path_factory):
    with ExitStack() as stack:
        yield Cluster(tmp_path_factory.mktemp("etcd"), 1, stack)


def polled(client, is_enough):
    responses = []
    assert wait_until(lambda: responses.extend(client.poll_watch()) or is_enough(responses), 60, 0)
    return responses


def events(responses):
    return [event for response in responses for event in response.get("events", ())]


@pytest.mark.parametrize("behaviours", [[], *[[name] for name in BEHAVIOURS], BEHAVIOURS], ids="+".join)
def test_behaviours_keep_results(alone, behaviours):
    root = f"{'+'.join(behaviours)}/"
    a, b = f"{root}a", f"{root}b"
    with alone.client(*behaviours) as client:
        assert (client.read(a), client.cas(a, 1, 2), client.cas(a, None, 1)) == (None, False, True)
        client.write(b, 5)
        assert client.txn([["r", a, None], ["w", b, 6]]).value == [["r", a, 1], ["w", b, 6]]
        assert client.read_all([b, a]) == [6, 1]
        assert client.change({a: None}) is None
        first = client.change({a: 1, b: 2})
        assert client.snapshot(root) == (first, {a: 1, b: 2})
        client.watch(root, first - 1)
        assert (client.change({a: 3}), client.change({b: None})) == (first + 1, first + 2)
        expected = [(a, 1, first), (b, 2, first), (a, 3, first + 1), (b, None, first + 2)]
        assert events(polled(client, lambda responses: len(events(responses)) >= 4)) == expected


def test_revision_guard_sees_rewrite(alone):
    with alone.client("revision-guards") as guarded, alone.client() as plain:
        plain.write("same", 1)
        assert guarded.read("same") == plain.read("same") == 1
        plain.write("same", 1)
        assert (guarded.cas("same", 1, 2), plain.cas("same", 1, 2)) == (False, True)


def test_compacted_past_read_is_refused(alone):
    with alone.client("past-reads") as client, alone.client() as other:
        client.change({"past": 1})
        client.change({"past": 2})
        other.change({"past": 3})
        Etcd().compact(alone.nodes[0])
        with pytest.raises(Refused, match="compacted"):
            client.change({"past": 4})
        with pytest.raises(Refused, match="compacted already"):
            Etcd().compact(alone.nodes[0])


def test_further_requests_reach_server(alone):
    with alone.client("shared-connections", "progress-requests") as client:
        revision = client.change({"shared/a": 1})
        for _ in range(100):  # they race with the server's first response
            client.watch("shared/", revision)
            assert polled(client, bool) == [{"progress": revision}]
        assert wait_until(lambda: alone.metric("etcd_debugging_mvcc_watcher_total") == SIBLINGS + 1, 60, 0.05)


def test_keys_get_lease_and_padding(alone):
    with alone.client("leased-keys", "large-values") as client:
        client.change({f"leased/{value}": value for value in range(20)})
    entries = ask(alone.nodes[0], "kv/range", **span("leased/"))["kvs"]
    assert all("lease" in entry for entry in entries)
    assert max(len(entry["value"]) for entry in entries) > 1000


def test_connection_is_kept_and_renewed(alone):
    with alone.client() as client:
        client.write("kept", 1)
        connection = client._connection.sock
        assert client.read("kept") == 1
        assert client._connection.sock is connection
        alone.kill()
        with pytest.raises(ConnectionRefusedError):  # so it certainly has not happened
            client.write("kept", 2)
        alone.start()
        assert client.read("kept") == 1


def test_defragment_shrinks_file(alone):
    [node] = alone.nodes
    with alone.client() as client:
        for value in ("x" * 1_000_000, ""):
            client.write("large", value)
    Etcd().compact(node)
    Etcd().defragment(node)
    assert int(ask(node, "maintenance/status")["dbSize"]) < 500_000


def test_leader_moves(alone, tmp_path):
    with pytest.raises(Refused, match="no member"):
        Etcd().move_leader(alone.nodes[0], alone.nodes)
    with ExitStack() as stack:
        nodes = Cluster(tmp_path, 3, stack).nodes
        for node in nodes[:1] * 2 + nodes[2:]:
            Etcd().healthy(node)
            heir = Etcd().move_leader(node, nodes).split()[-1]
            assert wait_until(lambda heir=heir: Etcd().primaries(nodes) == [heir], 60, 0.05)
