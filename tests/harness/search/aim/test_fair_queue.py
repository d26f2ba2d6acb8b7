import random
from typing import NamedTuple

import pytest

from stormcellar.harness.search.aim.fair_queue import FIRST_TRIES, FairQueue
from tests.support.seeds import seeds


class Task(NamedTuple):
    rank: int
    number: int
    kind: str | None
    cost: int


def played(tasks):
    queue = FairQueue(lambda task: (task.rank,), lambda task: task.kind, lambda task: task.cost)
    for task in tasks:
        queue.add(task)
    return list(iter(queue.pop, None))


def test_late_kinds_take_turns():
    holds = [Task(1, number, None, 1) for number in range(50)]
    faults = [Task(rank, number, kind, 1) for rank, kind in ((2, "a"), (3, "b")) for number in range(9)]
    order = "".join(task.kind or "." for task in played([*holds, *faults]))
    assert order.startswith(".a.b" * FIRST_TRIES + "....")


def test_nothing_overtakes_a_free_task():
    queue = FairQueue(lambda task: (task.rank,), lambda task: task.kind, lambda task: task.cost)
    queue.add(Task(1, 0, None, 5))
    queue.pop()
    queue.add(Task(2, 1, "a", 1))
    queue.add(Task(0, 2, None, 0))
    assert queue.pop().number == 2


@pytest.mark.parametrize("seed", seeds(10))
def test_no_wait_more_than_doubles(seed):
    chance = random.Random(seed)
    kinds = [None, None, *"abcd"]
    tasks = [Task(chance.randrange(6), at, chance.choice(kinds), chance.choice([1, 10])) for at in range(60)]
    order, ranked = played(tasks), sorted(tasks)
    assert sorted(order) == ranked
    for at, task in enumerate(ranked):
        waited = sum(other.cost for other in order[: order.index(task)])
        assert waited <= 2 * sum(other.cost for other in ranked[:at])
