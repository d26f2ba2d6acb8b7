"""What the first sentence of a verdict says: about losses, nodes that forget, and what to change."""

import pytest
from msgspec.structs import replace

from stormcellar.checkers import remedies
from stormcellar.checkers.compose import check_all
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.models import CasRegister, Counter
from stormcellar.checkers.registry import CHECKERS
from stormcellar.checkers.verdict import Status
from stormcellar.harness.one_run.analysis.check import check
from stormcellar.harness.one_run.analysis.summary import reason_for

SECOND = 10**9


def timed(*steps):
    """One step a second: a fault as (f, value), or an operation as (node, f, request, answer)."""
    events = []
    for at, step in enumerate(steps):
        if len(step) == 2:
            events += [Op(time=at * SECOND, process=NEMESIS, type="info", f=step[0], value=step[1])] * 2
            continue
        node, f, request, answer = step
        events.append(Op(time=at * SECOND, process=at, f=f, value=request, node=node))
        events.append(Op(time=at * SECOND, process=at, type="ok", f=f, value=answer, node=node))
    return events


def isolate(node, target):
    others = [other for other in ("n1", "n2", "n3") if other != node]
    grudge = {node: others} | {other: [node] for other in others}
    return "partition", {"shape": f"isolate@{target}", "grudge": grudge}


def failover(first_fault):
    """n1 acknowledges two adds that are lost. The later partition has nothing to do with it."""
    return timed(
        ("n2", "add", 1, 1),
        first_fault,
        ("n1", "add", 2, 2),
        ("n1", "add", 3, 3),
        ("n1", "read", None, [1, 2, 3]),
        ("heal-partition", None),
        ("n2", "read", None, [1]),
        isolate("n3", "one"),
        ("n3", "read", None, [1]),
    )


@pytest.mark.parametrize("checker", ["set", "set-full", "carts"])
@pytest.mark.parametrize(
    ("fault", "who"),
    [
        (isolate("n1", "primary"), "n1 (primary at 1.0 s, cut off from n2 and n3 since 1.0 s)"),
        (("pause", {"target": "all-leader", "nodes": ["n1"]}), "n1 (leader at 1.0 s, paused since 1.0 s)"),
        (("pause", {"target": "n1", "nodes": ["n1"]}), "n1 (paused since 1.0 s)"),
        (isolate("n1", "n1"), "n1 (cut off from n2 and n3 since 1.0 s)"),
        (isolate("n1", "one"), "n1 (cut off from n2 and n3 since 1.0 s)"),
    ],
)
def test_lost_elements_name_their_node(checker, fault, who):
    events = failover(fault)
    if checker == "carts":
        events = [op if op.f != "read" or op.type != "ok" else as_cart(op) for op in events]
    summary = check_all([CHECKERS[checker]()], events).summary
    read = "the first read to miss 2 for good was by a client of n2 at 6.000 s"
    assert summary.endswith(f"; clients of {who} sent them; {read}")


def test_only_known_responder_is_blamed():
    """A client may find the primary by itself, so its own node need not have seen the request."""
    events = failover(("pause", {"target": "n1", "nodes": ["n1"]}))
    events = [replace(op, via=op.node) if op.type == "ok" else op for op in events]
    summary = CHECKERS["set"]().check(events).summary
    read = "the first read to miss 2 for good was at n2 at 6.000 s"
    assert summary.endswith(f"; n1 (paused since 1.0 s) acknowledged them; {read}")


def as_cart(read):
    return Op(
        read.index,
        read.time,
        read.process,
        "ok",
        "read",
        None,
        {"items": read.value, "siblings": 1},
        node=read.node,
    )


def test_lost_values_of_queue():
    events = timed(
        ("n1", "enqueue", 1, 1), ("n1", "enqueue", 2, 2), ("n2", "enqueue", 3, 3), ("n2", "drain", None, [])
    )
    summary = CHECKERS["queue"]().check(events).summary
    assert "clients of n1 sent 2 of them, clients of n2 sent 1 of them" in summary


WRITES = [("n1", "write", "old", "old"), ("n1", "write", "new", "new")]
STALE = ("n3", "read", None, "old")


def test_violation_is_headed_as_one():
    verdict = check_all([Linearizable(CasRegister())], timed(*WRITES, STALE))
    assert verdict.summary.startswith("not linearizable: ")
    assert reason_for(verdict).startswith("not linearizable: ")


@pytest.mark.parametrize(
    ("f", "bit", "is_before", "is_named"),
    [
        ("files-restore", True, True, True),
        ("files-truncate", True, True, True),
        ("files-restore", True, False, False),
        ("files-restore", False, True, False),
        ("files-flip", True, True, False),
    ],
)
def test_node_that_forgot_is_named(f, bit, is_before, is_named):
    fault = (f, {"target": "n2", "nodes": ["n2"], "bit": bit})
    events = timed(*WRITES, *([fault, STALE] if is_before else [STALE, fault]))
    for verdict in (check_all([Linearizable(CasRegister())], events), check(events)):
        assert verdict.status is Status.INVALID
        assert verdict.summary.count("this may be no bug, because the files of n2") == is_named


@pytest.mark.parametrize(
    ("checker", "steps", "remedy"),
    [
        ("set", [("n1", "add", 1, 1)], remedies.FINAL_READS),
        ("set-full", [("n1", "read", None, []), ("n1", "add", 1, 1)], remedies.FINAL_READS),
        ("counter", [("n1", "read", None, 0), ("n1", "add", 1, 1)], remedies.FINAL_READS),
        ("last-reads", [("n1", "read", None, 0), ("n1", "write", 1, 1)], remedies.FINAL_READS),
        ("queue", [("n1", "enqueue", 1, 1)], remedies.DRAIN),
    ],
)
def test_unknown_says_what_to_change(checker, steps, remedy):
    verdict = CHECKERS[checker]().check(timed(*steps))
    assert verdict.status is Status.UNKNOWN
    assert verdict.summary.endswith(remedy)


def hard_counter():
    """The amounts are too large for the search by sums."""
    adds = [Op(process=n, f="add", value=2 * 10**12 + 2 * 3**n) for n in range(30)]
    return [*adds, Op(process=99, f="read"), Op(process=99, type="ok", f="read", value=30 * 10**12 + 1)]


def test_search_blames_unknown_outcomes():
    verdict = Linearizable(Counter(), steps=100).check(hard_counter())
    assert verdict.summary.endswith(remedies.for_search(30, is_out_of_time=False))


def test_time_limit_names_its_option():
    verdict = check(hard_counter(), model="counter", time_limit=0.1)
    assert verdict.status is Status.UNKNOWN
    assert "a larger --time-limit" in verdict.summary


def test_stale_read_names_far_off_clocks():
    history = timed(
        ("clock-bump", {"offsets_ms": {"n1": 90_000, "n3": 1}}),
        ("n1", "write", 1, 1),
        ("n2", "write", 2, 2),
        ("n3", "read", None, 1),
        ("n2", "read", None, 2),
    )
    summary = Linearizable(CasRegister()).check(history).summary
    assert "stale" in summary
    assert "n1 wrote 1 with its clock 90 s ahead" in summary
    assert "0.001 s ahead" not in summary
