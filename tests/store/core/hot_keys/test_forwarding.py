"""A contended key whose changes go to its first owner."""

import pytest
from msgspec.structs import replace

from stormcellar.store.core.messages import (
    Accept,
    Accepted,
    Failed,
    Forward,
    Forwarded,
    FoundCount,
    Get,
    Increment,
    Promise,
)
from stormcellar.store.core.options import SECOND
from tests.campaign import hot_keys
from tests.support.scripted_driver import ScriptedDriver

INCREMENT = Increment("k", 1, "linearizable")


@pytest.fixture
def cluster():
    """The last owner of the key has met a conflict, and has heard from the first one."""
    cluster = ScriptedDriver(3)
    for name in cluster.names:  # messages spread the cluster's id
        cluster.call(name, Get("k", "linearizable"))
    assert all(node.identity.cluster_id for node in cluster.nodes.values())
    cluster.owner, _, cluster.other = cluster.replicas("k")
    cluster.nodes[cluster.other].proposer.note_conflict("k")
    assert cluster.call(cluster.other, INCREMENT).count == 1
    return cluster


def increment(cluster):
    return cluster.call(cluster.other, INCREMENT, 5_000)


def proposers(cluster):
    names = set()
    cluster.is_lost = lambda source, peer, message: bool(isinstance(message, Accept) and names.add(source))
    return names


def total(cluster):
    return int(cluster.call(cluster.other, Get("k", "linearizable"), 5_000).value)


def test_rivals_end_up_at_one_owner():
    cluster = ScriptedDriver(3)
    counts = []

    def go_on(node, response=None):
        counts.extend([response.count] if response else [])
        if len(counts) < 300:
            cluster.ask(node, INCREMENT, lambda response: go_on(node, response), 5_000)

    for node in cluster.names * 2:
        go_on(node)
    cluster.run_until(lambda: len(counts) >= 200)
    names = proposers(cluster)
    cluster.run_until(lambda: not cluster.waiting)
    assert names == {cluster.replicas("k")[0]}
    assert sorted(counts) == list(range(1, len(counts) + 1))


def test_idle_key_is_not_forwarded(cluster):
    names = proposers(cluster)
    assert (increment(cluster).count, names) == (2, {cluster.owner})
    cluster.now += 2 * SECOND
    cluster.stop(cluster.owner)
    assert increment(cluster).count == 3


def test_silent_owner_is_left_out(cluster):
    cluster.stop(cluster.owner)
    began = cluster.now
    assert increment(cluster).code == "timeout"
    assert cluster.now - began < 2 * SECOND
    assert increment(cluster).count == 2


def test_slow_owner_is_awaited(cluster):
    until = cluster.now + 3 * SECOND
    cluster.is_lost = lambda source, peer, message: isinstance(message, Accepted) and cluster.now < until
    assert (increment(cluster).count, total(cluster)) == (2, 2)


def test_lost_response_is_repeated(cluster):
    lost = []
    cluster.is_lost = lambda source, peer, message: (
        isinstance(message, Forwarded) and len(lost) < 2 and not lost.append(message)
    )
    assert (increment(cluster).count, total(cluster), len(lost)) == (2, 2, 2)


@pytest.mark.parametrize(("limit", "is_served"), [("page_max", True), ("outcomes_max", False)])
def test_overtaken_request_with_small_limit(cluster, limit, is_served):
    owner, responses = cluster.nodes[cluster.owner], []
    owner.options = replace(owner.options, **{limit: 2})
    first = []

    def is_first_forward(source, peer, message):
        if not isinstance(message, Forward):
            return False
        first.append(message.rid)
        return message.rid == first[0] and len(responses) < 3

    cluster.is_lost = is_first_forward
    for _ in range(4):
        cluster.ask(cluster.other, INCREMENT, responses.append, 5_000)
    cluster.run_until(lambda: len(responses) == 4)
    assert isinstance(responses[-1], FoundCount) == is_served


def test_restarted_owner_repeats_nothing(cluster):
    responses = []
    cluster.is_lost = lambda source, peer, message: isinstance(message, Forwarded) and bool(message.outcome)
    cluster.ask(cluster.other, INCREMENT, responses.append, 5_000)
    cluster.run_for(0.05)
    cluster.crash(cluster.owner)
    cluster.run_until(lambda: bool(responses))
    assert (type(responses[0]), responses[0].code, total(cluster)) == (Failed, "timeout", 2)


def test_owner_without_majority_gives_way(cluster):
    cluster.is_lost = lambda source, peer, message: isinstance(message, Promise) and peer == cluster.owner
    assert increment(cluster) == FoundCount(cluster.last_request, 2)


def test_earlier_releases_get_nothing(cluster, monkeypatch):
    """A cluster has no id while one of them is an owner."""
    node, sent = cluster.nodes[cluster.other], []
    monkeypatch.setattr(node, "identity", type(node.identity)(node.instance_id, kin=node.identity.kin))
    monkeypatch.setattr(node._gate, "_show", lambda: None)
    cluster.is_lost = lambda source, peer, message: bool(
        isinstance(message, Forward) and sent.append(message)
    )
    assert (increment(cluster).count, sent) == (2, [])


def test_random_runs_keep_their_promises():
    """The nightly job runs many other seeds."""
    assert [found for seed in range(9) if (found := hot_keys(seed))] == []
