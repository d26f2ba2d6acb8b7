"""The changes that a register names: those that a proposer may still look for."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from stormcellar.store.core.messages import Accept, Cas, Done, Get, Increment, Put, Register, Response
from stormcellar.store.core.options import QUIET
from tests.support.scripted_driver import ScriptedDriver


def put(cluster: ScriptedDriver, node: str, count: int = 1) -> Register:
    """The state of a register after `count` further changes by `node`."""
    for _ in range(count):
        answers: list[Response | None] = []
        cluster.ask(node, Put("k", b"v", "linearizable"), answers.append, 20_000)
        cluster.run_until(lambda answers=answers: bool(answers))  # type: ignore[misc]
        assert isinstance(answers[0], Done)
    state = cluster.nodes["n1"]._replica.acceptor("k").state
    assert state is not None
    return state


def test_register_forgets_completed_changes() -> None:
    cluster = ScriptedDriver(3)
    put(cluster, "n1", 5)
    state = put(cluster, "n2", 5)
    assert state.version == 10
    assert [name for name, _ in state.recent] == ["n1", "n2"]


def test_register_names_changes_in_progress() -> None:
    cluster = ScriptedDriver(3)
    (name,) = put(cluster, "n1").recent
    cluster.nodes["n1"].proposer.attempts.add(name)
    assert name in put(cluster, "n1", 5).recent
    cluster.nodes["n1"].proposer.attempts.remove(name)
    assert name not in put(cluster, "n1").recent


def overtaken(cluster, body, arrives, meanwhile):
    """The response to n1's change of the key, whose proposal `arrives` or not. Then n1 hears nothing until
    `meanwhile` has returned."""
    responses, proposals = [], []

    def is_lost(source, peer, message):
        if source == "n1" and isinstance(message, Accept) and message.key == "k":
            proposals.append(message)
            return not arrives or len(proposals) > 2
        return bool(proposals) and "n1" in (source, peer)

    cluster.is_lost = is_lost
    cluster.ask("n1", body, responses.append, 600_000)
    cluster.run_until(lambda: len(proposals) >= 2)
    meanwhile()
    cluster.is_lost = lambda source, peer, message: False
    cluster.run_until(lambda: bool(responses))
    return responses[0]


INCREMENT = Increment("k", 1, "linearizable")


def increments(cluster, count):
    for number in range(count):
        cluster.call(("n2", "n3")[number % 2], INCREMENT, 5_000)


@pytest.mark.parametrize(("arrives", "count"), [(True, 1), (False, 101)])
def test_outcome_is_known_after_many_changes(arrives, count):
    cluster = ScriptedDriver(3)
    assert overtaken(cluster, INCREMENT, arrives, lambda: increments(cluster, 100)).count == count
    assert cluster.call("n2", Get("k", "linearizable")).value == b"101"


@pytest.mark.parametrize("small", [{"page_max": 2}, {"page_divisor": 32}])
def test_small_pages_drop_no_name(small):
    cluster = ScriptedDriver(3, replace(QUIET, **small))
    assert overtaken(cluster, INCREMENT, True, lambda: increments(cluster, 2)).count == 1


def test_dropped_name_makes_the_outcome_unknown():
    cluster = ScriptedDriver(3, replace(QUIET, names_max=2))
    assert overtaken(cluster, INCREMENT, True, lambda: increments(cluster, 2)).code == "contended"
    assert cluster.call("n2", Get("k", "linearizable")).value == b"3"


@pytest.mark.parametrize(("others", "is_known"), [(16, True), (17, False)])
def test_earlier_release_names_sixteen_versions(others, is_known):
    cluster = ScriptedDriver(3)

    def by_earlier_release():
        increments(cluster, others)
        cluster.run_for(0.01)
        for name in ("n2", "n3"):
            held = cluster.nodes[name]._replica.acceptor("k")
            cluster.nodes[name].journal.put("p/k", replace(held, state=replace(held.state, named_since=0)))

    assert hasattr(overtaken(cluster, INCREMENT, False, by_earlier_release), "count") == is_known


@pytest.mark.parametrize("arrives", [True, False])
def test_outcome_is_known_after_a_long_outage(arrives):
    """The key could have been forgotten meanwhile, but it shows that it was not."""
    cluster = ScriptedDriver(3)
    put(cluster, "n2")
    change = Cas("k", b"v", b"w", "linearizable")
    assert isinstance(overtaken(cluster, change, arrives, lambda: cluster.run_for(60)), Done)
