"""Scenarios, objects inside nodes, and searches, on simulated and on real processes."""

import asyncio
import sys
import threading
import time
from pathlib import Path

import pytest
import trio

from stormcellar import Failed, Scenario, Service, eventually, invariant, operation, run
from tests.support.programs import orders
from tests.support.programs.orders import Shop, ask

pytestmark = [pytest.mark.real, pytest.mark.needs("linux"), pytest.mark.usefixtures("shared_imports")]
SHORT = {"cluster": "sim", "seed": 1, "time_limit": 3, "rate": 20, "faults": "kill"}


def shop(bug=""):
    return Service([sys.executable, orders.__file__, "{host}", "{port}", "{data}", bug], nodes=1)


def part(result, checker):
    return next(each for each in result.verdict.parts if each.checker == checker)


@pytest.mark.parametrize("bug", ["", "late"])
def test_correct_shop_is_valid(bug):
    result = run(shop(bug), Shop, **SHORT, check_determinism=True)
    assert result.valid, result.text
    assert result.counts("look_up")["ok"] > 5
    assert any(op.value and op.value.get("attempt", 0) > 1 for op in result.history if op.f == "order")


def test_correct_shop_on_real_processes():
    result = run(shop(), Shop, seed=1, time_limit=2, rate=20, faults="kill", op_timeout=5)
    assert result.valid, result.text


def test_lost_order_fails_assertion():
    result = run(shop("lossy"), Shop, **SHORT)
    assert str(result.cause) == "rules: look_up"
    assert "E   AssertionError: order " in result.text
    assert [step["f"] for step in part(result, "rules").details["operations"]][-1] == "look_up"
    assert "assert ask(node, " in result.report.read_text()


def test_double_charge_is_shrunk():
    result = run(shop("double"), Shop, **SHORT)
    assert str(result.cause) == "rules: each_order_is_charged_once"
    assert "E   assert 2 == 1" in result.text
    assert " is retried" in result.text
    small = result.shrink()
    assert small.cause == result.cause
    assert len([op for op in small.history if op.type == "invoke" and not op.final]) <= 4
    assert run(shop("double"), Shop, plan=small.path).cause == result.cause
    assert run(shop(), Shop, plan=small.path).status == "valid"


class Blind(Scenario):
    @operation
    def order(self, node, id):
        ask(node, "order", id, "tea")


def test_unchecked_run_is_vacuous():
    result = run(shop("lossy"), Blind, **SHORT)
    assert result.status == "vacuous"
    assert "@operation(reads=True)" in result.text


async def sleep_in_trio():
    await trio.sleep(0.001)


class SpoiltByTheEnd(Scenario):
    """Runs inside a node. Its operation breaks once the last rule has been evaluated."""

    is_spoilt = False

    @operation
    def work(self):
        assert not self.is_spoilt

    @eventually(within="1s")
    def spoil(self):
        self.is_spoilt = True


def test_assertion_in_quiet_phase():
    result = run(SpoiltByTheEnd, cluster="sim", seed=1, time_limit=0.2, faults=["pause"])
    assert part(result, "rules").status.value == "valid"
    assert (result.status, result.cause.checker, result.cause.kinds) == ("invalid", "recovery", ("work",))


class PaysAgain(Scenario):
    """Runs inside a node. Its rule holds at first, but not half a second later."""

    since = None

    @operation
    def work(self):
        pass

    @eventually(within="1s")
    def paid_once(self):
        self.since = self.since or time.monotonic()
        assert time.monotonic() - self.since < 0.5


def test_eventual_rule_must_stay_true():
    assert run(PaysAgain, cluster="sim", seed=1, time_limit=0.2, faults=[]).cause.kinds == ("paid_once",)


def test_uncopyable_scenario_is_explained():
    lock = threading.Lock()

    class Locking(Scenario):
        @operation
        def work(self):
            lock.locked()

    assert "at the top level of a module" in run(shop(), Locking, **SHORT).failures[0]


def test_both_kinds_of_async():
    """This module imports trio, so the guess is wrong for one of the two functions."""
    values = {}

    async def read(node, key):
        await sleep_in_trio()
        return values.get(key)

    async def write(node, key, value):
        await asyncio.sleep(0.001)
        values[key] = value

    options = {"seed": 1, "time_limit": 0.5, "faults": [], "op_timeout": 10, "concurrency": 1}
    result = run(shop(), {"read": read, "write": write}, model="register", min_operations=30, **options)
    assert result.valid, result.text
    assert (result.counts("read")["fail"], result.counts("write")["info"]) == (0, 1)


class Sums:
    def __init__(self, name):
        self.sums = {}

    async def read(self, key):
        return self.sums.get(key, 0)

    async def increment(self, key, amount):
        self.sums[key] = self.sums.get(key, 0) + amount


class RacySums(Sums):
    async def increment(self, key, amount):
        before = self.sums.get(key, 0)
        await asyncio.sleep(0.01)
        self.sums[key] = before + amount


@pytest.mark.parametrize("cluster", ["sim", "local"])
def test_object_without_server(cluster):
    options = {"cluster": cluster, "seed": 1, "time_limit": 1, "faults": [], "op_timeout": 10}
    assert run(Sums, model="counter", min_operations=30, **options).valid


def test_search_shrinks_and_remembers():
    options = {"cluster": "sim", "model": "counter", "faults": "pause", "time_limit": 3, "runs": 5}
    found = run(RacySums, seed=1, **options)
    assert found.status == "invalid"
    assert sum(op.type == "invoke" for op in found.smallest.history) <= 5
    again = run(RacySums, **options)
    assert again.history == found.smallest.history
    assert not again.runs


def test_search_varies_faults():
    result = run(Sums, cluster="sim", model="counter", time_limit=2, rate=10, seed=1, runs=4, faults="pause")
    assert result.valid
    assert result.runs.total() == 4
    with pytest.raises(Exception, match="no violation") as error:
        result.shrink()
    assert not isinstance(error.value, Failed)


class Pool(Scenario):
    """Hands out its one connection twice if threads meet."""

    def __init__(self, data):
        self.users = 0

    @operation
    def use(self, random):
        if not self.users:
            time.sleep(random.choice([0.01, 0.02]))
            self.users += 1
            time.sleep(0.01)
            users, self.users = self.users, 0
            assert users <= 1

    @invariant
    def sees_the_history(self, history):
        assert all(each.random in ((), (0.01,), (0.02,)) for each in history.all("use"))


def test_scenario_inside_node():
    result = run(Pool, **SHORT | {"faults": [], "rate": 200, "time_limit": 1})
    assert str(result.cause) == "rules: use"
    assert any(f"{users} = users" in result.text for users in range(2, 6))


WORKER = "import pathlib, sys, time; pathlib.Path(sys.argv[1], 'works').touch(); time.sleep(999)"
MIGRATE = (
    "import pathlib, socket, sys; host, port = sys.argv[1].split(':'); "
    "socket.create_connection((host, int(port))).close(); pathlib.Path(sys.argv[2], 'migrated').touch()"
)


@pytest.mark.parametrize("cluster", ["sim", "local"])
def test_worker_and_migration(cluster):
    server = [sys.executable, orders.__file__, "{host}", "{port}", "{data}"]
    service = Service(
        {"app": server, "db": server, "worker": [sys.executable, "-c", WORKER, "{data}"]},
        clients=["app"],
        prepare={"app": [sys.executable, "-c", MIGRATE, "{db}", "{data}"]},
    )
    result = run(service, Shop, cluster=cluster, seed=1, time_limit=1, faults="pause:worker", op_timeout=10)
    assert result.valid, result.text
    assert {op.node for op in result.history if op.f == "order"} == {"app"}
    assert Path(result.path, "nodes/data/app/data/migrated").exists()
