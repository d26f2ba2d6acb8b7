"""The optional behaviours of a client, from their declaration to a shrunk finding."""

import shutil
import sys
import threading
from collections import Counter

import pytest

from stormcellar import Behaviour, Client, Database, Node
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.cluster import NotSent
from stormcellar.harness.core.plan.plan import PlanError, replay_command
from stormcellar.harness.definitions.database.client_session import ClientSession
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.search.fuzz.draw import drawn
from stormcellar.harness.servers.executors.assignment import Assignment, Deadline
from stormcellar.harness.servers.jobs.dispatch import play_case
from stormcellar.harness.servers.jobs.shrinking import shrink_isolated

NODE = Node("n1", "127.0.0.1", 8000, ".", "127.0.0.1")


class Registers(Client):
    """The values are in the clients' memory. Only `cached_reads` has a bug."""

    cached_reads = Behaviour()
    batches = Behaviour()
    paged_reads = Behaviour(workloads=["set"])

    def read(self, key):
        return -1 if self.cached_reads else self.database.values.get(key)

    def write(self, key, value):
        with self.database.lock:
            self.database.values[key] = value

    def cas(self, key, old, new):
        with self.database.lock:
            if self.database.values.get(key) != old:
                return False
            self.database.values[key] = new
            return True


class Memory(Database):
    client, port = Registers, 8000
    run = {"nodes": 1, "faults": "none", "concurrency": 2}  # noqa: RUF012

    def __init__(self):
        self.values, self.lock = {}, threading.Lock()

    def commands(self, node, nodes):
        return {
            "idle": [
                sys.executable,
                "-m",
                "http.server",
                "--bind",
                node.listen,
                "-d",
                node.data,
                str(node.port),
            ]
        }


class Misspelled(Memory):
    class client(Registers):
        batches = Behaviour(workloads=["sets"])


class Plainer(Memory):
    class client(Registers):
        batches = False


@pytest.fixture(autouse=True)
def importable(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    shutil.copy(__file__, "memory.py")
    monkeypatch.setitem(sys.modules, "memory", sys.modules[__name__])


def plan_with(**given):
    return complete({"system": "memory:Memory", "cluster": "local", "seed": 1, **given}, ())


def searched(seeds, **given):
    return [drawn({"system": "memory:Memory", "cluster": "local", **given}, seed)[0] for seed in range(seeds)]


async def test_calls_switch_behaviours():
    session = await ClientSession.open(Registers(Memory(), NODE, [NODE]), lambda: None, 60)
    assert await session.call(Call("read", "x", behaviours=("cached-reads",)), 60) == -1
    assert await session.call(Call("copies", "x", behaviours=("cached-reads",)), 60) == {"n1": -1}
    assert await session.call(Call("read", "x", behaviours=("batches",)), 60) is None
    await session.close()


async def test_asking_in_open_is_refused():
    class Early(Registers):
        def open(self):
            self.size = 10 if self.batches else 1

    with pytest.raises(NotSent, match="batches is not known yet"):
        await ClientSession.open(Early(Memory(), NODE, [NODE]), lambda: None, 60)


def test_behaviour_is_no_operation():
    assert plan_with().operations == ("cas", "read", "write")


@pytest.mark.parametrize(
    ("given", "reason"),
    [
        ({"behaviours": ("fast",)}, "allowed: batches, cached-reads, paged-reads, none"),
        ({"behaviours": ("paged-reads",)}, "use --workload set"),
        ({"behaviours": ("batches", "batches")}, "twice"),
        ({"system": "memory:Misspelled"}, "unknown workload 'sets'"),
        ({"system": "memory:Plainer", "behaviours": ("batches",)}, "allowed: cached-reads, paged-reads"),
    ],
)
def test_useless_behaviour_is_refused(given, reason):
    with pytest.raises(PlanError, match=reason):
        catalog.assemble(plan_with(**given))


@pytest.mark.slow
def test_search_varies_behaviours():
    plans = searched(60)
    counts = Counter(plan.behaviours for plan in plans)
    assert {(), ("batches",), ("cached-reads",), ("batches", "cached-reads")} <= counts.keys()
    assert {plan.workload for plan in plans if "paged-reads" in plan.behaviours} == {"set"}
    for plan in plans:
        assert (f"--behaviours {','.join(plan.behaviours)}" in replay_command(plan)) == bool(plan.behaviours)


@pytest.mark.parametrize("behaviours", [(), ("paged-reads",)])
def test_search_keeps_given_behaviours(behaviours):
    assert {plan.behaviours for plan in searched(4, behaviours=behaviours)} == {behaviours}


@pytest.mark.real
def test_finding_names_needed_behaviour(tmp_path):
    def play(*behaviours):
        plan = plan_with(behaviours=behaviours, time_limit_s=0.1, min_operations=100, recovery_limit_s=0.0)
        return play_case(Assignment(ServerCase((plan,)), Deadline()), NAMES_ONLY, tmp_path / "run")

    assert play("batches").trial.status == "valid"
    failed = play("batches", "cached-reads")
    assert failed.trial.status == "invalid"
    assert failed.trigger.endswith("with the behaviours batches and cached-reads")
    size = shrink_isolated(tmp_path / "run", 300, NAMES_ONLY, tmp_path / "smallest")
    assert size.endswith("with the behaviour cached-reads")
