"""How long a journey expects a worker to rest between two polls."""

from types import SimpleNamespace

import pytest

from stormcellar.harness.core.interleaving.traffic import Traffic
from stormcellar.harness.statements.traces.recorder import CLIENTS
from tests.support.steps import step

POLL, BEAT, CLEANUP = "SELECT name FROM jobs", "redis: SET alive 1", "DELETE FROM sessions"
MS = 1_000_000


def every(period_ms, text, result="no rows", finds=()):
    """The steps of one minute. Those with the numbers in `finds` return a job."""
    times_ms = range(period_ms, 60_000, period_ms)
    return [(at_ms, text, "(lamp)" if number in finds else result) for number, at_ms in enumerate(times_ms)]


def rest_s(*timers, requests_ms=()):
    traffic = Traffic(SimpleNamespace(now=0))
    traffic.watch(["worker"], ["db"])
    steps = [step("http: POST /", sender=CLIENTS, sent_ns=at_ms * MS) for at_ms in requests_ms]
    for timer in timers:
        for at_ms, text, result in timer:
            steps.append(step(text, result, sender="worker", sent_ns=at_ms * MS, answered_ns=at_ms * MS))
    for each in sorted(steps, key=lambda each: each.sent_ns):
        traffic.holds([each], lambda: None)
    return traffic.longest_rest_s()


@pytest.mark.parametrize(
    ("poll", "timer"),
    [
        (every(7_000, POLL, finds=[1]), []),
        (every(7_000, POLL, finds=[1]), every(200, BEAT, "OK")),
        (every(7_000, POLL, finds=[1]), every(200, "SELECT name FROM mails", finds=[9])),
        (every(7_000, POLL, finds=[1]), every(200, "redis: BRPOP mails 1", "nil")),
        (every(7_000, "redis: LPOP jobs", "nil", finds=[1]), every(200, "redis: LPOP orders", "nil")),
        (every(7_000, POLL, finds=[0])[:2], every(200, BEAT, "OK")),
        (every(7_000, POLL), every(200, BEAT, "OK")),
        (every(7_000, "SELECT count(*) FROM jobs", "(0)"), every(200, BEAT, "OK")),
    ],
)
def test_fast_timer_hides_no_poll(poll, timer):
    assert rest_s(poll, timer) == 7


@pytest.mark.parametrize("poll", [every(500, POLL, finds=[1]), every(500, "redis: BRPOP jobs 1", "nil")])
def test_slow_timer_adds_no_wait(poll):
    assert rest_s(poll, every(20_000, BEAT, "OK"), every(25_000, CLEANUP)) == 0.5


def test_steps_of_jobs_are_no_poll():
    of_jobs = [(1_001, "SELECT id FROM parcels", "no rows"), (31_001, "SELECT id FROM parcels", "(1)")]
    assert rest_s(every(500, POLL, finds=[1, 61]), of_jobs, requests_ms=[900, 30_900]) == 0.5


def test_time_of_job_is_no_rest():
    polls = every(500, POLL, finds=[1])
    assert rest_s([*polls[:2], *polls[20:]], every(200, BEAT, "OK")) == 0.5
