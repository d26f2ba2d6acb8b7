"""Every argument of `run` is used or refused, for each kind of client and each place of the nodes."""

import subprocess
import sys

import pytest

import stormcellar
from stormcellar import Client, Database, InvalidInput, Op, Service, Status, Verdict, numbered, run
from stormcellar.harness.api.options import RunKeywords, read_arguments
from stormcellar.harness.core.plan.plan import SETTINGS
from stormcellar.harness.one_run.analysis.promises import checkers_of
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.run_plan import prepare
from tests.support.programs.orders import Shop

PROGRAM = (
    "import socket, sys, time; s = socket.create_server((sys.argv[1], 7000), backlog=99); time.sleep(999)"
)
VALUES = {}


class Registers(Client):
    def read(self, key):
        return VALUES.get(key)

    def write(self, key, value):
        VALUES[key] = value


class Memory(Database):
    client = Registers
    port = 7000
    levels = {"linearizable": "linearizable", "weak": "sequential"}  # noqa: RUF012

    def commands(self, node, nodes):
        return {"it": [sys.executable, "-c", PROGRAM, node.listen]}


class Never:
    name = "never"

    def check(self, history):
        return Verdict(self.name, Status.INVALID, "never content")


FUNCTIONS = {
    "read": lambda node, key: VALUES.get(key),
    "write": lambda node, key, value: VALUES.update({key: value}),
}
PLACES = pytest.mark.parametrize("place", ["local", "sim", "containers"])
CLIENTS = pytest.mark.parametrize("operations", [None, FUNCTIONS], ids=["database", "functions"])


def assembled(place, operations, **options):
    if place == "containers":
        with open("compose.yaml", "w") as file:
            file.write("services: {db: {image: db}}")
        options |= {"compose": "compose.yaml", "nodes": ["db"]}
    given, definition = read_arguments(Memory, operations, {"cluster": place, **options})
    plan = complete(given, (), definition)
    return plan, prepare(plan, definition).workload


@PLACES
@CLIENTS
def test_objects_are_used(place, operations):
    generator = numbered(lambda number: Op(f="read", key="k"))
    plan, workload = assembled(place, operations, model="kv", checkers=[Never()], generator=generator)
    linearizable, never = checkers_of(plan, workload)
    assert (linearizable.model.name, never.name, workload.generator(1)) == ("kv", "never", generator)


@PLACES
@CLIENTS
def test_names_are_used(place, operations):
    plan, workload = assembled(place, operations, workload="register", expect="causal", checkers=[Never()])
    assert type(workload) is type(catalog.workload_of(plan))
    assert [checkers_of(plan, workload)[at].name for at in (0, -1)] == ["promises", "never"]


@PLACES
def test_level_needs_a_client(place):
    assert assembled(place, None, level="weak")[1].level == "weak"
    with pytest.raises(InvalidInput, match="level"):
        assembled(place, FUNCTIONS, model="register", level="weak")


@PLACES
@CLIENTS
@pytest.mark.parametrize("name", ["workload", "level", "expect", "model", "reads", "checkers", "nonsense"])
def test_nonsense_is_refused(place, operations, name):
    usual = {} if name == "workload" else {"model": "register"}
    with pytest.raises(InvalidInput, match="nonsense"):
        assembled(place, operations, **usual | {name: "nonsense"})


@pytest.mark.parametrize(
    ("system", "operations", "options", "reason"),
    [
        (Memory, None, {"workload": "register", "model": "register"}, "model cannot be used with register"),
        (Memory, Shop, {"model": "register"}, "model cannot be used with Shop"),
        (Memory, Shop, {"expect": "causal"}, "not judged by consistency models"),
        (Memory, Shop, {"workload": "set"}, "leave out the argument workload"),
        (Memory, FUNCTIONS, {"model": "register", "reads": ["write"]}, "changes the state"),
        (Memory, None, {"runs": 5}, "runs is for a search in the simulator"),
        (Memory, None, {"cluster": "sim", "runs": 0}, "runs is 0"),
        (Memory, None, {"time_limit": 1, "time_limit_s": 2}, "the same argument"),
        (Memory, None, {"check_determinism": True}, "only for the cluster sim"),
        (Memory(), None, {"set": "a=b"}, "not as an instance"),
        (Service(["x"]), None, {}, "operations are missing"),
        (Service(["x"]), Shop, {"nodes": 4}, "the service's nodes are n1, n2, n3"),
        (Service(["x"]), Shop, {"cluster": "netns"}, "only for --cluster sim or local"),
        (Never, Shop, {}, "make it a Scenario"),
        (None, Shop, {}, "has only its own clients"),
        ("store", None, {"model": "register"}, "model needs client functions"),
    ],
)
def test_contradiction_is_refused(system, operations, options, reason, tmp_path):
    with pytest.raises(InvalidInput, match=reason):
        run(system, operations, **options)
    assert not (tmp_path / "runs").exists()


@pytest.mark.real
@pytest.mark.needs("linux")
@pytest.mark.parametrize("place", ["local", "sim"])
@CLIENTS
def test_checker_decides_the_run(place, operations):
    VALUES.clear()
    options = {"nodes": 1, "faults": [], "time_limit": 0.3, "min_operations": 20, "seed": 1, "op_timeout": 10}
    result = run(Memory, operations, cluster=place, workload="register", checkers=[Never()], **options)
    assert [each.checker for each in result.verdict.parts if each.status is not Status.VALID] == ["never"]


def test_run_takes_every_option():
    """`units` needs a consent that no program may give."""
    names = {name.removesuffix("_s") for name in SETTINGS} - {"system", "units"}
    assert names <= RunKeywords.__annotations__.keys()


def test_run_of_the_store():
    result = run(level="one", faults="partition", seed=7, time_limit="3s", fault_interval=1)
    assert result.cause.checker == "linearizable"
    assert result.command.startswith("harness run --level one")


def test_public_names():
    assert all(getattr(stormcellar, name) is not None for name in stormcellar.__all__)
    assert sorted(stormcellar._HOMES) == sorted(stormcellar.__all__)
    assert not hasattr(stormcellar, "nonsense")


@pytest.mark.real
def test_import_loads_nothing_else():
    code = (
        "import sys, stormcellar; print([m for m in sys.modules if m.startswith(('stormcellar.', 'trio'))])"
    )
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "['stormcellar.old_names']\n"
