"""The commands for a shell do the same as the client of their description."""

import subprocess
from shlex import quote

import pytest

from stormcellar.checkers.dumps.trees import UNSUPPORTED
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.definitions.database.own_faults import declared_faults
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.servers.reproducer.markdown import ReportStep
from stormcellar.harness.servers.reproducer.recipe import Recipe
from stormcellar.harness.servers.reproducer.script import plain_script
from stormcellar.systems import Namespace, Node
from stormcellar.systems.redis import Redis
from tests.support.command import call_harness

NODE = Node("n1", "127.0.0.1", 1, "/n1", "127.0.0.1")
RUN = (
    "--workload",
    "dumps",
    "--writers",
    "0",
    "--faults",
    "none",
    "--time-limit",
    "0.1",
    "--cluster",
    "local",
)


def paths_in(tree, path=()):
    """The paths to the first and the last entry with data, at each level."""
    keys = [key for key in tree if tree[key] and tree[key] != UNSUPPORTED] if isinstance(tree, dict) else []
    if not keys:
        yield path
    for key in dict.fromkeys(keys[:1] + keys[-1:]):
        yield from paths_in(tree[key], (*path, key))


def expected_outcomes(recipe):
    """Yields the commands, reads and faults of a run, each with whether it must work."""
    requests, dumps = recipe.requests, {}
    for each in recipe.operations:
        if each.f == "execute":
            for command, _, outcome, _ in each.answer:
                yield requests.in_shell("execute", (Namespace(each.key), command)), outcome == "ok"
        elif (each.f, each.outcome) == ("dump", "ok"):
            dumps[each.key] = next(iter(each.answer["dumps"].values()))
    for fault in recipe.plan.own_faults:
        if not (fault.only_if_asked or (fault.needs_peers and len(recipe.plan.nodes) == 1)):
            yield from ((requests.in_shell(method) or "false", True) for method in fault.methods)
    for space, dump in dumps.items():
        for path in filter(None, paths_in(dump)):
            yield f"seen=$({requests.dump(space, path, 'n1')}) && [[ $seen && $seen != null ]]", True
    if add := requests.in_shell("add", ("set/1", 4711)):
        yield f"padding=9; {add} && [[ $({requests.in_shell('read', ('set/1',))}) = *4711* ]]", True


def disagreements(folder):
    """Repeats a run in a script, and returns the commands that have had another outcome there."""
    recipe = Recipe(RunDir(folder), "", NAMES_ONLY)
    lines = [": >wrong"]
    for command, must_work in expected_outcomes(recipe):
        complaint = f"{{ echo {quote(command[:300])}; tail -n 3 said; }} >>wrong"
        if command:
            lines.append(f"{{ {command}\n}} &>said {'||' if must_work else '&&'} {complaint}")
    start = ReportStep("", ['start_nodes "${nodes[@]}"'])
    end = ReportStep("", ['[[ -s wrong ]] && conclude 1 "$(<wrong)"', "conclude 0"])
    recipe.steps = [start, *recipe.requests.set_up(), ReportStep("", lines), end]
    (folder / "all.sh").write_text(plain_script(recipe))
    done = subprocess.run(["bash", folder / "all.sh"], capture_output=True, text=True, errors="replace")
    return done.stdout + done.stderr if done.returncode else ""


@pytest.mark.real
@pytest.mark.slow
@pytest.mark.needs("linux", "jq", "redis-server")
def test_shell_agrees_with_client(tmp_path, monkeypatch):
    monkeypatch.setattr(Redis, "namespaces_per_round", 6)
    call_harness(tmp_path, "run", "--system", "redis", "--nodes", "1", "--seed", "1", *RUN)
    assert disagreements(tmp_path / "runs/latest") == ""


@pytest.mark.parametrize(
    "name",
    [
        "etcd",
        "galera",
        "mongodb",
        "mysql",
        "nats-peers",
        "postgresql",
        "postgresql-logical",
        "redis",
        "redis-cluster",
    ],
)
def test_each_fault_has_a_command(name):
    system = lookup.create(name)
    methods = [method for fault in declared_faults(type(system)) for method in fault.methods]
    assert methods
    assert [each for each in methods if not system.request_in_shell(each, (), NODE, [NODE])] == []


def test_subclass_keeps_its_own_dump():
    class Mine(Redis):
        def request_in_shell(self, method, arguments, node, nodes):
            (space,) = arguments
            return f"mine {space}"

    assert Mine().dump_in_shell(Namespace("ns1"), ["hash", "k1"], NODE, [NODE]) == "mine ns1"
