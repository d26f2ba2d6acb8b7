"""Transactions in logs: the calls of the workload, and its verdicts on a small server."""

import pytest
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.checkers.streams import Streams
from stormcellar.harness.cluster.attached.prefixed import Prefixed
from stormcellar.harness.core.generators import clients
from stormcellar.harness.core.interfaces.calls import Call, Refused
from stormcellar.harness.core.interfaces.workload import Garbled
from stormcellar.harness.search.fuzz.draw import drawn
from stormcellar.systems.etcd import Etcd
from stormcellar.workloads.stream_txn import StreamTxnWorkload
from tests.support.command import call_harness, doubts, part, result_of
from tests.support.postbox import POSTBOX, Postbox, PostboxClient
from tests.support.simulate import simulate

WORKLOAD = StreamTxnWorkload("linearizable")


class Scripted:
    def __init__(self, *results):
        self.results, self.calls = list(results), []

    async def call(self, call, timeout_s=0):
        self.calls.append(call.arguments)
        return self.results.pop(0)


async def test_results_of_a_transaction():
    op = Op(f="txn", value=[["poll", "a", 0], ["send", "a", 5], ["send", "b", 6]])
    done = await WORKLOAD.perform(op, Scripted([[(1, b"4")], 2, None]))
    assert done == [["poll", {"a": [[1, 4]]}], ["send", "a", [2, 5]], ["send", "b", [None, 6]]]


@pytest.mark.parametrize("answered", [None, [], [0], [1, 2], [[1]]])
async def test_unfit_result_is_garbled(answered):
    with pytest.raises(Garbled):
        await WORKLOAD.perform(Op(f="txn", value=[["send", "a", 5]]), Scripted(answered))


async def test_negative_message_aborts():
    op, client = Op(f="txn", value=[["send", "a", -5]]), Scripted(None)
    with pytest.raises(Refused):
        await WORKLOAD.perform(op, client)
    assert client.calls == [(op.value, False)]
    assert WORKLOAD.completed(replace(op, type="info")).type == "fail"


async def test_final_poll_reaches_the_end():
    client = Scripted([[(1, 7)]], [[(4, 8)]], [[]])
    done = await WORKLOAD.perform(Op(f="poll", value=[["poll", "a", 0]], final=True), client)
    assert done == [["poll", {"a": [[1, 7], [4, 8]]}]]
    assert [steps[0][2] for steps, _ in client.calls] == [0, 1, 4]


async def test_containers_get_their_own_logs():
    client = Scripted([3])
    assert await Prefixed(client, "run/").call(Call("stream_txn", None, ([["send", "a", 5]], True)), 1) == [3]
    assert client.calls == [([["send", "run/a", 5]], True)]


@pytest.mark.parametrize(("order", "is_torn"), [("ab", True), ("ba", False)])
def test_half_of_an_unknown_transaction(order, is_torn):
    """If b was read first, the transaction may have committed between the two reads."""
    txn = Op(process=0, f="txn", value=[["send", "a", 1], ["send", "b", 2]])
    history = [txn, replace(txn, type="info")]
    for key in order:
        poll = Op(process=1, f="poll", value=[["poll", key, 0]], final=True)
        history += [poll, replace(poll, type="ok", value=[["poll", {key: [[1, 1]] if key == "a" else []}]])]
    assert Streams().check(history).details.get("anomalies") == ({"lost message": 1} if is_torn else None)


@pytest.mark.parametrize(("open_s", "status"), [(20, "valid"), (1000, "invalid")])
def test_final_reads_await_an_open_transaction(open_s, status):
    stuck, done = Op(time=0, process=7, f="txn", value=[["send", "a", 1]]), [["send", "a", [2, 2]]]
    later = Op(time=0, process=8, f="txn", value=[["send", "a", 2]])
    history = [stuck, replace(stuck, type="info"), later, replace(later, type="ok", value=done)]

    def results(op):
        return [["poll", {"a": [[2, 2]] if op.time > open_s * 1e9 else []}]]

    history += simulate(
        clients(WORKLOAD.final_generator(history)), lambda op: (1000, "ok"), nodes=("n1",), results=results
    )
    assert WORKLOAD.checkers()[0].check(history).status.value == status
    assert history[-1].time < (min(open_s, WORKLOAD.final_s) + 10) * 1e9


class Both(Postbox):
    client = type("Client", (PostboxClient, Etcd.client), {})
    run = {"nodes": 1}  # noqa: RUF012


@pytest.mark.slow
@pytest.mark.parametrize("cluster", ["sim", "local"])
def test_it_joins_the_search(cluster):
    given = {"system": f"{__name__}:Both", "cluster": cluster, "seed": 1}
    assert any(drawn(given, seed)[0].workload == "stream-txn" for seed in range(1, 100))


@pytest.mark.real
@pytest.mark.parametrize(
    ("flaw", "faults", "anomaly"),
    [
        ("none", "kill", None),
        ("dirty", "none", "unexpected message"),
        ("gaps", "none", "skipped offset"),
        ("torn", "kill", "lost message"),
    ],
)
def test_verdict_on_a_server(tmp_path, flaw, faults, anomaly):
    options = (
        f"--cluster sim --seed 1 --set flaw={flaw} --faults {faults} --time-limit 2 --fault-interval 0.4"
    )
    result = result_of(call_harness(tmp_path, "run", "--system", POSTBOX, "--json", *options.split()))
    if anomaly is None:
        assert (result["status"], doubts(result)) == ("valid", {})
    else:
        assert anomaly in part(result, "streams")["details"]["anomalies"]
