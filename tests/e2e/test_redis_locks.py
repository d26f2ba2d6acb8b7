"""redis-py's lock and a scripted limiter hold on the store, and not on Redis with Sentinel."""

import json

import pytest

from examples.redis_locks.locks_and_limits import LIMIT, OneHolder, WithinLimit
from stormcellar import Op, Status
from tests.support.command import call_harness, part, result_of
from tests.support.nodes import ROOT

CUT_OFF = ("--situation", "partition:isolate@primary; wait progress; wait progress")


def hold(asked_s, entered_s, left_s, releases=True, released=True):
    times = {"asked_s": asked_s, "entered_s": entered_s, "left_s": left_s}
    value = times | {"releases": releases, "released": released and releases}
    return Op(type="ok", f="hold", key="lock", value=value)


def with_wrong_clocks(*nodes):
    clients = [Op(f="request", node=node) for node in ("n1", "n2", "n3")]
    value = {"offsets_ms": dict.fromkeys(nodes, 5000)}
    return [*clients, Op(process="nemesis", type="info", f="clock-bump", value=value)]


@pytest.mark.parametrize(
    ("history", "kinds"),
    [
        ([hold(0, 0.1, 0.2), hold(0.15, 0.25, 0.3)], ()),
        ([hold(0, 0.1, 0.3), hold(0.15, 0.2, 0.25)], ("held-twice",)),
        # A slow holder loses its lock, and a late response names a lock that has expired.
        ([hold(0, 0.1, 3, released=False), hold(1.1, 1.2, 1.3)], ()),
        ([hold(1.1, 1.2, 1.4), hold(0, 1.3, 1.35, released=False)], ()),
        # A holder that has crashed keeps the lock for its lease, unless most clocks are wrong.
        ([hold(0, 0.1, 0.2, releases=False), hold(1, 1.1, 1.2)], ()),
        ([hold(0, 0.1, 0.2, releases=False), hold(0.4, 0.5, 0.6)], ("lost-early",)),
        ([*with_wrong_clocks("n1"), hold(0, 0.1, 0.2, releases=False), hold(0.4, 0.5, 0.6)], ("lost-early",)),
        ([*with_wrong_clocks("n1", "n2"), hold(0, 0.1, 0.2, releases=False), hold(0.4, 0.5, 0.6)], ()),
        ([*with_wrong_clocks("n1", "n2"), hold(0, 0.1, 0.3), hold(0.15, 0.2, 0.25)], ("held-twice",)),
    ],
)
def test_holders_are_judged(history, kinds):
    verdict = OneHolder().check(history)
    assert (verdict.status, verdict.kinds) == (Status.INVALID if kinds else Status.VALID, kinds)


@pytest.mark.parametrize(
    ("results", "status", "kinds"),
    [
        ([*range(1, LIMIT + 1), 0], Status.VALID, ()),
        (["info", *range(2, LIMIT + 1), 0], Status.VALID, ()),
        ([1, 2], Status.VACUOUS, ()),
        ([*range(1, LIMIT + 1), 1], Status.INVALID, ("exceeded",)),
        ([1, 1], Status.INVALID, ("forgotten",)),
        (["fail", 2], Status.INVALID, ("overcounted",)),
        ([1, 0], Status.INVALID, ("overcounted",)),
    ],
)
def test_requests_are_judged(results, status, kinds):
    history = []
    for result in results:
        ending = {"type": result} if isinstance(result, str) else {"type": "ok", "value": result}
        history += [Op(f="request", key="user"), Op(f="request", key="user", **ending)]
    verdict = WithinLimit().check(history)
    assert (verdict.status, verdict.kinds) == (status, kinds)


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "examples/redis_locks")
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "examples/redis_locks"), prepend=":")

    def run(system, *options):
        words = ("run", "--system", f"sentinels:{system}", "--seed", "1", "--json", *options)
        return result_of(call_harness(tmp_path, *words))

    return run


@pytest.mark.real
@pytest.mark.needs("root")
def test_store_fails_over(run, tmp_path):
    """While the cluster forms, n1 may not name itself yet, so that some clients begin at n2. The partition
    therefore comes after each client has renewed its connection."""
    cut = {"grudge": {"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]}, "shape": "isolate@n1"}
    faults = [
        {"time": 3 * 10**9, "process": "nemesis", "f": "partition", "value": cut},
        {"time": 8 * 10**9, "process": "nemesis", "f": "heal-partition"},
    ]
    (tmp_path / "faults.jsonl").write_text("".join(f"{json.dumps(fault)}\n" for fault in faults))
    options = ("--faults", "partition", "--schedule", "faults.jsonl", "--behaviours", "same-sentinels")
    result = run("Store", *options, "--time-limit", "8")
    assert result["verdict"]["status"] == "valid"
    assert result["failovers"]


@pytest.mark.real
@pytest.mark.needs("root", "redis-server", "redis-sentinel")
def test_redis_is_valid_without_faults(run):
    result = run("Redis", "--faults", "none", "--time-limit", "1", "--min-operations", "400")
    assert result["verdict"]["status"] == "valid"


@pytest.mark.real
@pytest.mark.needs("root", "redis-server", "redis-sentinel")
@pytest.mark.parametrize(
    "options",
    [
        pytest.param(("--set", "down_after_ms=1000", "--time-limit", "5"), id="hasty"),
        pytest.param(("--time-limit", "45"), id="defaults", marks=pytest.mark.optional),
    ],
)
def test_redis_grants_twice(run, options):
    result = run("Redis", *CUT_OFF, *options)
    assert part(result, "one-holder")["kinds"] == ["held-twice"]
    assert part(result, "within-limit")["kinds"] == ["exceeded"]
