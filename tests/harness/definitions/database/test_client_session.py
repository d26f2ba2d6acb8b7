"""Calls of a client's methods in a thread of its own, and their outcomes."""

import threading

import pytest
import trio

from stormcellar.checkers.stats import EXCEPTION_PREFIX
from stormcellar.harness.core.interfaces.calls import Answer, Call, Refused
from stormcellar.harness.core.interfaces.cluster import Lost, NotSent
from stormcellar.harness.definitions.database.client_session import ClientSession
from stormcellar.harness.definitions.database.running_database import RunningDatabase
from stormcellar.systems import Client, Database, Node

NODE = Node("n1", "127.0.0.1", 1)


class Shelf(Client):
    def open(self):
        self.opened_in = threading.get_ident()

    def read(self, key):
        return self.opened_in == threading.get_ident(), self.level, key

    async def write(self, key, value):
        return Answer(value, via="n2", position=[7])

    def cas(self, key, old, new):
        return False

    def release(self, key):
        raise Refused("not held")

    def delete(self, key):
        raise ConnectionRefusedError

    def dequeue(self, key):
        self.database.wait()


def called(method, *arguments, limit_s=5.0, database=None):
    async def main():
        session = await ClientSession.open(Shelf(database, NODE, [NODE]), lambda: None, 5)
        result = await session.call(Call(method, "k", arguments, "weak"), limit_s)
        await session.close()
        return result, session.via, session.position

    return trio.run(main)


def test_methods_run_in_thread_that_connected():
    assert called("read") == ((True, "weak", "k"), None, None)


def test_own_node_counts_as_server(monkeypatch):
    monkeypatch.setattr(Shelf, "uses_own_node", True)
    assert (called("read")[1], called("write", 5)[1]) == ("n1", "n2")


def test_async_method_may_name_server_and_position():
    assert called("write", 5) == (5, "n2", [7])


@pytest.mark.parametrize(("method", "error"), [("cas", Refused), ("release", Refused), ("delete", NotSent)])
def test_operation_that_did_not_happen(method, error):
    with pytest.raises(error):
        called(method, *(1, 2) * (method == "cas"))


def test_refused_connection_blames_no_node():
    """The client may have followed a redirection to another node."""
    with pytest.raises(NotSent, match="a client of n1 could not connect"):
        called("delete")


def test_call_without_answer_is_lost():
    goes_on = threading.Event()
    try:
        with pytest.raises(Lost):
            called("dequeue", limit_s=0.05, database=goes_on)
    finally:
        goes_on.set()


def test_client_that_cannot_connect_sends_nothing():
    class Closed(Shelf):
        def open(self):
            raise OSError("no route")

    with pytest.raises(NotSent, match="no route"):
        trio.run(ClientSession.open, Closed(None, NODE, [NODE]), lambda: None, 5)


def test_bug_in_open_is_marked():
    class Broken(Shelf):
        def open(self):
            self.pool.connect()

    with pytest.raises(NotSent, match=f"^{EXCEPTION_PREFIX}AttributeError"):
        trio.run(ClientSession.open, Broken(None, NODE, [NODE]), lambda: None, 5)


@pytest.mark.parametrize("uses_own_node", [False, True])
def test_only_bound_client_needs_its_node(monkeypatch, uses_own_node):
    monkeypatch.setattr(Shelf, "uses_own_node", uses_own_node)
    database = type("Shelves", (Database,), {"client": Shelf, "port": 1})()
    running = RunningDatabase(database, [NODE, NODE._replace(name="n2")])
    assert running.has_free_clients is not uses_own_node
    assert ClientSession(Shelf(database, NODE, running.nodes), None).roams is not uses_own_node
