"""How the kinds of run share the time of a search."""

from collections import Counter

import pytest

from stormcellar.harness.servers.scheduling.scheduler import TimeScheduler

KINDS = ("sweep", "rounds", "commands")


def jobs(seconds, with_news):
    """Each takes five seconds, and every fifth one repeats a finding."""
    done = []
    shares = TimeScheduler(KINDS, "rounds", seconds, lambda: 5.0 * len(done))
    for number in range(seconds // 5):
        kind = "repeat" if number % 5 == 4 else shares.in_turn()[0]
        shares.begin(kind, "job")
        done.append(kind)
        shares.end("job", [number] if kind in with_news else ["old"])
    return done


def test_each_kind_begins_at_once():
    assert tuple(jobs(600, KINDS)[:3]) == KINDS


@pytest.mark.parametrize("seconds", [600, 3600])
def test_rounds_get_half_without_news(seconds):
    done = jobs(seconds, ("sweep", "commands"))
    assert 2 * done.count("rounds") >= len(done)


def test_kind_without_news_gives_way():
    counts = Counter(jobs(3600, ("rounds", "commands")))
    assert 10 < counts["sweep"] < counts["commands"] / 4
