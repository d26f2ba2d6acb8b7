"""A few seeds of the campaign in which all features meet, and tests of its judge and its coverage."""

from __future__ import annotations

from itertools import permutations, product
from math import inf
from random import Random

import pytest
from msgspec.structs import replace

from stormcellar import sometimes
from stormcellar.store.core import caspaxos
from tests import campaign
from tests.support.mixed.coverage import Coverage
from tests.support.mixed.run import MixedRun
from tests.support.mixed.serial import LISTS, Operation, Step, has_serial_order
from tests.support.mixed.shared_keys import PREFIX
from tests.support.mixed.swarm import COMMANDS, FAULTS, OTHER_CLIENTS, SHARED_REQUESTS, swarm_of
from tests.support.seeds import seeds

KEYS = ("a", "b")


@pytest.mark.parametrize("seed", seeds(20))
def test_mixed_run_keeps_promises(seed):
    run = MixedRun(seed)
    assert run.play() == [], "\n".join(run.cluster.log)


def test_seed_repeats_its_run():
    seed = next(seed for seed in range(100) if "redis-pipeline" in swarm_of(seed).requests)
    first, second = MixedRun(seed), MixedRun(seed)
    first.play()
    second.play()
    assert (first.cluster.now, first.cluster.log) == (second.cluster.now, second.cluster.log)


@pytest.mark.slow
def test_repeated_change_is_found(monkeypatch):
    apply = caspaxos._apply
    monkeypatch.setattr(
        caspaxos, "_apply", lambda c, key, base, *rest: apply(c, key, replace(base, recent=()), *rest)
    )
    assert any(MixedRun(seed).play() for seed in range(100))


def test_each_request_meets_each_feature():
    met = set()
    for swarm in map(swarm_of, range(2_000)):
        met.update(product(swarm.requests, swarm.features))
    assert met == set(product(SHARED_REQUESTS, (*OTHER_CLIENTS, *FAULTS, *COMMANDS)))


def test_marks_meet_on_one_key():
    coverage = Coverage()
    with coverage.recording():
        sometimes("first", PREFIX + "a")
        sometimes("second", PREFIX + "a")
        sometimes("third", PREFIX + "b")
    assert coverage.pairs == {("first", "second")}
    assert coverage.report()[1:3] == ["  first  +  third", "  second  +  third"]


def test_unreached_mark_fails_campaign(monkeypatch, capsys):
    monkeypatch.setattr(campaign, "count_failures", lambda *arguments: 0)
    monkeypatch.setattr("sys.argv", ["campaign", "mixed", "--every-mark"])
    assert campaign.main() == 1
    assert "never reached: " in capsys.readouterr().out


def _played(steps, state):
    """The steps with the values that their reads find in `state`, which they change."""
    played = []
    for step in steps:
        if step.verb == "write":
            state[step.key] = step.value
        elif step.verb == "add":
            state[step.key] = (state[step.key] or b"") + step.value
        played.append(step._replace(value=state[step.key]) if step.verb == "read" else step)
    return played


def _small_history(random):
    """Its operations have taken effect in a random order, which may contradict their times."""
    state, operations = dict.fromkeys(KEYS), []
    for token in range(1, 6):
        steps = []
        for key in random.sample(KEYS, random.choice((1, 2))):
            verb = random.choice(("read", "read", "write", "add"))
            is_deletion = verb == "write" and random.random() < 0.4
            steps.append(Step(verb, key) if is_deletion else Step(verb, key, LISTS.of(token), token))
        begin = 10 * random.randrange(6)
        if random.random() < 0.25:
            _played(steps, state if random.random() < 0.5 else dict(state))
            operations.append(Operation(str(token), steps, begin, inf, "unknown"))
        else:
            end = begin + 5 + 10 * random.randrange(4)
            operations.append(Operation(str(token), _played(steps, state), begin, end, "ok"))
    return operations


def _fits(order):
    """An operation with an unknown outcome that has not happened simply comes last."""
    state = dict.fromkeys(KEYS)
    for at, operation in enumerate(order):
        if any(later.end < operation.begin for later in order[at:]):
            return False
        if _played(operation.steps, state) != operation.steps and operation.outcome == "ok":
            return False
    return True


@pytest.mark.parametrize("seed", seeds(4))
def test_judge_agrees_with_all_orders(seed):
    random, verdicts = Random(seed), set()
    for _ in range(100):
        operations = _small_history(random)
        expected = any(_fits(order) for order in permutations(operations))
        assert has_serial_order(operations, LISTS) == expected, "\n".join(map(str, operations))
        verdicts.add(expected)
    assert verdicts == {True, False}
