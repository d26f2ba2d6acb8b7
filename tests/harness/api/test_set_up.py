"""Set-up steps, and the nodes and placeholders that a scenario asks for."""

import asyncio
import sys
import time
from pathlib import Path
from urllib.request import urlopen

import pytest

from stormcellar import (
    InvalidInput,
    Node,
    Scenario,
    Service,
    invariant,
    operation,
    run,
    set_up,
    set_up_client,
)

pytestmark = [pytest.mark.real, pytest.mark.needs("linux"), pytest.mark.usefixtures("shared_imports")]
CALM = {"seed": 1, "time_limit": 0.3, "rate": 50, "faults": [], "concurrency": 3}
PLACES = pytest.mark.parametrize("cluster", ["sim", "local"])
FILES = [sys.executable, "-m", "http.server", "--bind", "{host}", "--directory", "{data}", "{port}"]


def site():
    return Service({"app": FILES, "file-store": FILES}, clients=["app"])


class LogsIn(Scenario):
    @set_up
    def publish(self, file_store, data):
        self.steps = ["publish"]
        Path(data, "own").write_text("of the app")
        Path(file_store.data, "page").write_text("welcome")

    @set_up_client
    async def log_in(self, node, client, number):
        await asyncio.sleep(0.01)
        client.name = f"user {number} of {node.name}"
        self.steps.append(number)

    @operation
    def visit(self, node, client, name="default"):
        assert (self.steps, name) == (["publish", 0, 1, 2], "default")
        with urlopen(f"{node.url}/own") as page:
            assert page.read() == b"of the app"
        return client.name

    @invariant
    def is_published(self, file_store: Node, history):
        with urlopen(f"{file_store.url}/page") as page:
            assert page.read() == b"welcome"
        assert all(each.result == f"user {each.client} of app" for each in history.ok())


@PLACES
def test_steps_precede_all_operations(cluster):
    result = run(site(), LogsIn, cluster=cluster, min_operations=10, **CALM)
    assert result.valid, result.text
    assert {op.f for op in result.history} == {"visit", "is_published"}


class Private(Scenario):
    """Every order is still unanswered when the time is up, and only its user may touch it."""

    @set_up_client
    def log_in(self, client):
        client.orders = set()

    @operation(weight=20)
    def note(self, client, id):
        client.orders.add(id)
        return id

    @operation(retry=True)
    def order(self, client, id, history):
        (own,) = [each for each in history.all() if each.id == id]
        assert own.attempts == 1 or id in client.orders
        client.orders.add(id)
        if own.attempts < 5:
            raise TimeoutError

    @operation(note=note, reads=True)
    def look_up(self, client, note):
        assert note in client.orders


def test_final_operations_keep_their_login():
    result = run(site(), Private, cluster="sim", **CALM | {"time_limit": 0.6, "rate": 200})
    assert result.valid, result.text
    assert {op.f for op in result.history if op.final and op.type == "ok"} == {"order", "look_up"}


class LacksPage(LogsIn):
    async def log_in(self, node, number):
        if number == 1:
            urlopen(f"{node.url}/login").close()  # noqa: ASYNC210


@PLACES
def test_failing_step_fails_the_run(cluster):
    result = run(site(), LacksPage, cluster=cluster, **CALM)
    assert (result.status, result.history) == ("failed", [])
    (failure,) = result.failures
    assert "LacksPage.log_in of client 1 failed" in failure
    assert '>   urlopen(f"{node.url}/login").close()' in failure
    assert "404" in failure


class Doubts(LogsIn):
    def publish(self, node):
        assert node.name == "shop"


def test_assertion_in_step_is_no_finding():
    result = run(site(), Doubts, cluster="sim", runs=3, jobs=1)
    assert result.status == "failed"
    assert "assert 'app' == 'shop'" in result.text
    assert result.failures[0].splitlines()[0] in result.summary


class Breaks(LogsIn):
    @invariant
    def has_few_visits(self, history):
        assert len(history.ok("visit")) < 2


def test_shrunk_run_keeps_the_steps():
    result = run(site(), Breaks, cluster="sim", shrink=True, **CALM)
    assert result.smallest.status == "invalid"
    assert "has_few_visits" in result.smallest.verdict.summary


def test_unknown_name_is_refused():
    class Mistaken(LogsIn):
        def is_published(self, db_url):
            pass

    with pytest.raises(InvalidInput, match=r"is_published asks for 'db_url'; it can ask for .*file_store"):
        run(site(), Mistaken)
    assert not Path("runs").exists()


def test_client_step_inside_node_is_refused():
    with pytest.raises(InvalidInput, match="a crash would erase"):
        run(LogsIn)


def test_local_scenario_shows_its_values():
    class Local(LogsIn):
        def publish(self, node):
            assert node.name == "shop"

    (failure,) = run(site(), Local, cluster="sim", **CALM).failures
    assert "test_set_up.py" in failure
    assert "assert 'app' == 'shop'" in failure


def test_step_has_a_time_limit():
    class Hangs(LogsIn):
        def publish(self):
            time.sleep(1000)

    (failure,) = run(site(), Hangs, cluster="sim", **CALM).failures
    assert failure.endswith("Hangs.publish did not finish: it was still running after 120 s")
