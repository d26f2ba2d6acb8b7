"""What a user writes for the workload `dumps`, and where that is refused."""

from random import Random
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from stormcellar import Client, MayDiffer, Node, Templates, Unsupported
from stormcellar.checkers.dumps.comparison import Comparison, events_in
from stormcellar.checkers.dumps.records import Batch
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.interfaces.commands import DumpBudget, OverDumpBudget, Sending
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.definitions.database.commands import (
    as_tree,
    dump_replicas,
    exemptions,
    send_batch,
    why_no_commands,
)
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.commands import check_plan
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.workloads.dumps import DumpsWorkload
from tests.support.shelves import SHELVES, Shelves


@pytest.mark.parametrize(
    ("line", "commands"),
    [
        ("SET <key> <NX|> <key?>", {"SET k1", "SET k1 NX", "SET k1 k1", "SET k1 NX k1"}),
        ("<GET <key>|PING>", {"GET k1", "PING"}),
        ("<GET <a|<key>>|PING>", {"GET a", "GET k1", "PING"}),
        ("a<5 AND <key>>3", {"a<5 AND k1>3"}),
        ("a <> b OR a < b || c > <key>", {"a <> b OR a < b || c > k1"}),
        ("<a <gt> b|a <bar><bar> b> <lt>key<gt>", {"a > b <key>", "a || b <key>"}),
        ("SET <<large_9>|v>", {"SET <large_9>", "SET v"}),
    ],
)
def test_template_gives_all_forms(line, commands):
    script = Templates(line, key="k1")
    assert {command for seed in range(20) for command in script(Random(seed))} == commands


def test_unknown_placeholder_is_refused():
    with pytest.raises(ValueError, match="<kye>"):
        Templates("GET <kye>", key="k1")


def test_own_values_precede_built_in():
    assert Templates("<large> <gt> <large_5>", length=1, large="a", gt="b", large_5="c")(Random(1)) == [
        "a b c"
    ]


@pytest.mark.parametrize("line", ["<large_0>", "<large_16777217>", "<large_5?>", ""])
def test_wrong_contended_line_is_refused(line):
    with pytest.raises(ValueError, match=r"<large_|at least one line"):
        Templates("GET").with_contention(line)


class NotingClient(list):
    script = Templates("put <large>").with_contention("drop")

    def execute(self, space, command):
        self.append(command)


async def test_only_client_gets_large_value():
    client, sending = NotingClient(), Sending(Batch("before"))
    await send_batch(client, "ns1", sending)
    sizes = [len(command.removeprefix("put ")) for command in client]
    assert min(sizes) >= 255
    assert [each.command for each in sending.executed] == [f"put <large_{size}>" for size in sizes]


@pytest.mark.parametrize("writers", [1, 3])
async def test_only_several_writers_contend(writers):
    client, workload = NotingClient(), DumpsWorkload(writers=writers)
    for number in range(20):
        await send_batch(client, "ns1", Sending(Batch(**workload.operation(number).value)))
    assert ("drop" in client) == (writers > 1)


def test_helpers_are_no_commands():
    class Older(Client):
        def script(self, source): ...
        def execute(self, statement, parameters): ...
        def dump(self, value): ...

    assert "script(self, random)" in why_no_commands(Older)
    assert not why_no_commands(Shelves.client)


def test_equal_data_give_equal_trees():
    assert as_tree({b"k": {2, 1}, 3: (float("nan"),)}) == {"k": [1, 2], "3": ["nan"]}
    with pytest.raises(TypeError):
        as_tree([object()])


class LackingClient(Client):
    def dump(self, space):
        return {"rows": [self.node.name], "views": [{"text": Unsupported(f"not at {self.node.name}")}]}


@pytest.mark.parametrize(("why", "dumped"), [("", ["n1", "n2"]), ("it has erasure codes", ["the cluster"])])
async def test_replicas_and_lacking_parts(why, dumped):
    nodes = [Node(name, "127.0.0.1", 1, "/") for name in ("n1", "n2")]
    snapshot = await dump_replicas(LackingClient(Mock(why_no_replica_dumps=why), nodes[0], nodes), "ns1")
    assert list(snapshot.dumps) == dumped
    assert list(snapshot.unsupported) == ["views/0/text"]
    assert len({str(dump["views"]) for dump in snapshot.dumps.values()}) == 1


@pytest.mark.parametrize(
    ("settings", "remedy"),
    [
        ({"cluster": "containers", "project": "running"}, "--project private"),
        ({"cluster": "containers", "share": ("data",)}, "--share"),
        ({"cluster": "sim"}, "--cluster local"),
        ({"faults": ("restore",)}, "--writers 0"),
        ({"workload": "register", "namespaces": 0, "writers": 2}, "--namespaces"),
        ({"may_differ": {"*": MayDiffer("why", ["crash"])}}, "allowed: .*kill"),
    ],
)
def test_unsafe_plan_is_refused(settings, remedy):
    plan = complete({"system": SHELVES}, ())
    check_plan(plan, Shelves(), catalog.FAULTS)
    with pytest.raises(PlanError, match=remedy):
        check_plan(replace(plan, **settings), Shelves(), catalog.FAULTS)


def test_exemption_may_name_removed_fault():
    plan = replace(complete({"system": SHELVES}, ()), may_differ={"*": MayDiffer("why", ["restore"])})
    check_plan(plan, type("Mine", (Shelves,), {"restore": None})(), catalog.FAULTS)
    with pytest.raises(PlanError, match="'restore'"):
        check_plan(plan, Mock(client=Shelves.client), catalog.FAULTS)


def test_commands_get_private_containers():
    plan = complete({"system": SHELVES, "compose": "compose.yaml", "nodes": ("db",)}, ())
    assert (plan.workload, plan.project) == ("dumps", "private")


def test_unknown_direction_is_refused():
    with pytest.raises(PlanError, match="'grow', 'shrink'"):
        exemptions({"*": MayDiffer("why", only="rise")})


def test_dumps_share_a_budget(monkeypatch):
    monkeypatch.setattr("stormcellar.harness.core.interfaces.commands.DUMP_BYTES_MAX", 1000)
    budget = DumpBudget()
    for _ in range(3):
        budget.spend("ns1", "x" * 900)
    with pytest.raises(OverDumpBudget, match=r"exceed 1,000 bytes .* ns1 alone have 902"):
        budget.spend("ns2", "x" * 100)


@pytest.mark.parametrize(
    ("killed", "cluster", "counts"),
    [("n1", 3, True), ("n1 n2 n1", 3, True), ("n1 n2 n3", 3, False), ("n1", 1, False)],
)
def test_exemption_may_need_all_replicas_struck(killed, cluster, counts):
    comparison = Comparison({"*": MayDiffer("in memory", ["kill"], nodes=3)})
    values = [value for node in killed.split() for value in ({"target": "one"}, {"nodes": [node]})]
    events = [event for _, event in events_in([Op(process=NEMESIS, f="kill", value=each) for each in values])]
    earlier = {f"n{number}": {"k1": 1} for number in range(1, cluster + 1)}
    assert bool(comparison.mismatches({node: {} for node in earlier}, earlier, events)) is counts


@pytest.mark.parametrize(("event", "count"), [("delay-long", 0), ("delay-short", 1)])
def test_long_hold_counts_as_pause(event, count):
    plan = replace(complete({"system": SHELVES}, ()), may_differ={"*": MayDiffer("a lease", ["pause"])})
    comparison = catalog.comparison_of(replace(plan, faults=("delay",)))
    assert len(comparison.mismatches({"n1": {}}, {"n1": {"k1": 1}}, [event])) == count


@pytest.mark.parametrize(("event", "count"), [("step-end", 0), ("heal", 1)])
def test_armed_failpoint_counts_as_kill(event, count):
    plan = replace(complete({"system": SHELVES}, ()), may_differ={"*": MayDiffer("in memory", ["kill"])})
    assert len(catalog.comparison_of(plan).mismatches({"n1": {}}, {"n1": {"k1": 1}}, [event])) == count
