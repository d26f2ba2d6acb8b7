"""How the kinds of run share the time of a search."""

import math
from collections import Counter

import pytest

from stormcellar.harness.servers.scheduling.scheduler import BESIDE_FIRST_PASS, TimeScheduler

KINDS = ("sweep", "rounds", "commands")


def jobs(seconds, with_news, with_defects=()):
    """Each takes five seconds, and every fifth one repeats a finding."""
    done = []
    shares = TimeScheduler(KINDS, "rounds", seconds, lambda: 5.0 * len(done))
    for number in range(seconds // 5):
        kind = "repeat" if number % 5 == 4 else shares.in_turn()[0]
        shares.begin(kind, "job")
        done.append(kind)
        shares.end("job", [number] if kind in with_news else ["old"], kind in with_defects)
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


def test_new_defects_earn_time():
    usual, lucky = (Counter(jobs(600, KINDS, finders)) for finders in ((), ["commands"]))
    assert lucky["commands"] > 3 * max(usual["commands"], lucky["sweep"])


@pytest.mark.parametrize("seconds", [60, 600, 3600])
@pytest.mark.parametrize("other_s", [1, 25, 10_000])
def test_rounds_keep_a_third(seconds, other_s):
    """Each job of the others finds a defect, and would like to take `other_s`."""
    now_s = 0.0
    shares = TimeScheduler(KINDS, "rounds", seconds, lambda: now_s)
    while seconds - now_s > 0.1:
        kind = next(each for each in shares.in_turn() if shares.longest_s(each, seconds - now_s) > 0.1)
        took_s = min(5 if kind == "rounds" else other_s, shares.longest_s(kind, seconds - now_s))
        shares.begin(kind, "job")
        now_s += took_s
        shares.end("job", has_new_defect=kind != "rounds")
    assert 3 * shares.spent_s["rounds"] >= seconds - 0.5


def test_many_places_get_a_mixture():
    shares, kinds = TimeScheduler(KINDS, "rounds", 600, lambda: 0.0), []
    for number in range(16):
        kinds.append(shares.in_turn()[0])
        shares.begin(kinds[-1], str(number))
    assert Counter(kinds) == {"rounds": 12, "sweep": 2, "commands": 2}


@pytest.mark.parametrize(("seconds", "second"), [(600, "rounds"), (math.inf, "sweep")])
def test_first_pass_comes_first(seconds, second):
    """It may outlast the search, so the others get a little time beside it."""
    done = []
    shares = TimeScheduler(("rounds", "sweep", "commands"), "rounds", seconds, lambda: 10.0 * len(done))
    for _ in range(30):
        kind = shares.in_turn(owing=["rounds"])[0]
        shares.begin(kind, "job")
        done.append(kind)
        shares.end("job", has_new_defect=kind != "rounds")
    assert done[:2] == ["rounds", second]
    assert set(done) == set(KINDS)
    assert done.count("rounds") >= (1 - BESIDE_FIRST_PASS) * len(done)
