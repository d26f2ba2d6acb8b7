"""The changes that wait for one key on one node."""

from stormcellar.store.core.messages import (
    Accept,
    Accepted,
    Access,
    Cas,
    Done,
    Get,
    Increment,
    Promise,
    Put,
    Transact,
)
from tests.support.scripted_driver import ScriptedDriver

LIN = "linearizable"


def begin(cluster, *bodies, timeout_ms=5_000):
    """The responses, which arrive later, by the positions of their requests."""
    responses = {}
    for number, body in enumerate(bodies):
        cluster.ask("n1", body, lambda response, at=number: responses.update({at: response}), timeout_ms)
    return responses


def count_proposals(cluster):
    proposals = []

    def observe(source, peer, message):
        if isinstance(message, Accept) and peer == "n2" and message.key == "k":
            proposals.append(message)
        return False

    cluster.is_lost = observe
    return proposals


def finish(cluster):
    cluster.run_until(lambda: not cluster.waiting)


def test_waiting_changes_share_a_round():
    cluster = ScriptedDriver(3)
    proposals = count_proposals(cluster)
    responses = begin(cluster, *[Increment("k", 1, LIN)] * 20)
    finish(cluster)
    assert [responses[at].count for at in range(20)] == list(range(1, 21))
    assert len(proposals) == 2


def test_each_member_has_its_own_result():
    cluster = ScriptedDriver(3)
    stat = Transact((Access("append", "k", b"!"), Access("stat", "k")))
    bodies = Put("k", b"a", LIN), Cas("k", b"a", b"b", LIN), Cas("k", b"a", b"c", LIN), Increment("k", 1, LIN)
    responses = begin(cluster, *bodies, stat, stat)
    finish(cluster)
    assert isinstance(responses[1], Done)
    assert [responses[2].code, responses[3].code] == ["mismatch", "bad-request"]
    assert int(responses[4].values[1]) < int(responses[5].values[1])
    assert cluster.call("n2", Get("k", LIN)).value == b"b!!"


def test_failed_compares_write_nothing():
    cluster = ScriptedDriver(3)
    proposals = count_proposals(cluster)
    responses = begin(cluster, *[Cas("k", None, b"mine", LIN)] * 10)
    finish(cluster)
    assert [responses[at].code for at in range(1, 10)] == ["mismatch"] * 9
    assert len({response.id for response in responses.values()}) == 10
    assert len(proposals) == 1


def test_batch_outlives_its_first_client():
    cluster = ScriptedDriver(3)
    proposals = count_proposals(cluster)
    responses = begin(cluster, *[Increment("k", 1, LIN)] * 3)
    cluster.run_until(lambda: len(proposals) == 2)
    cluster.disconnect(min(cluster.waiting))
    finish(cluster)
    assert responses[2].count == 3


def test_impatient_member_fails_alone():
    """Its failure is definite until the batch has been proposed."""
    for lost, code, total in ((Promise, "unavailable", b"1"), (Accepted, "timeout", b"2")):
        cluster = ScriptedDriver(3)
        cluster.is_lost = lambda source, peer, message, lost=lost: isinstance(message, lost)
        begin(cluster, Put("k", b"0", LIN), timeout_ms=100)
        impatient = begin(cluster, Increment("k", 1, LIN), timeout_ms=500)
        patient = begin(cluster, Increment("k", 1, LIN))
        cluster.run_until(lambda impatient=impatient: bool(impatient))
        cluster.is_lost = lambda source, peer, message: False
        finish(cluster)
        assert (impatient[0].code, patient[0].count) == (code, int(total))
        assert cluster.call("n2", Get("k", LIN)).value == total
