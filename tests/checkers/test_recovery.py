from __future__ import annotations

from stormcellar.checkers.convergence import CopiesAgree
from stormcellar.checkers.history import Op
from stormcellar.checkers.recovery import FaultFreePeriod, Recovery
from stormcellar.checkers.verdict import Status

S = 1_000_000_000


def asked(node: str, *ends_s: float, type: str = "ok", error: str | None = None) -> list[Op]:
    """Operations of the client of `node`, with their end times."""
    found = []
    for end_s in ends_s:
        op = Op(0, round((end_s - 0.1) * S), int(node[1:]), "invoke", "read")
        found += [op, Op(0, round(end_s * S), op.process, type, "read", None, None, error)]  # type: ignore[arg-type]
    return found


def coordinator(op: Op) -> str | None:
    return f"n{op.process}"


def by_time(*parts: list[Op]) -> list[Op]:
    return sorted([op for part in parts for op in part], key=lambda op: op.time)


def test_recovery_time_of_each_coordinator() -> None:
    history = by_time(asked("n1", 4, 10.5, 11), asked("n2", 10.7, 12, error="down", type="fail"))
    history = by_time(history, asked("n2", 13))
    verdict = Recovery([FaultFreePeriod(("kill",), 10 * S, 20 * S)], coordinator).check(history)
    assert verdict.status is Status.VALID
    (healing,) = verdict.details["healings"]
    assert healing == {"faults": ["kill"], "healed_s": 10.0, "recovered_s": {"n1": 0.1, "n2": 2.4}}
    assert verdict.details["worst_s"] == 2.4
    assert verdict.details["by_node"]["n2"] == {"p50": 2.4, "max": 2.4}
    assert "within 2.400 s" in verdict.summary
    assert "n2, after kill" in verdict.summary


def test_node_that_stays_down() -> None:
    stayed_down = {"n2": "node n2: redis ended with exit status 1: Bad file format"}
    verdict = Recovery([], coordinator, stayed_down).check(asked("n1", 4))
    assert verdict.status is Status.INVALID
    assert verdict.details["stayed_down"] == stayed_down
    assert stayed_down["n2"] in verdict.summary


def test_coordinator_silent_until_next_fault() -> None:
    history = by_time(asked("n1", 11, type="fail", error="down"), asked("n1", 15))
    healings = [FaultFreePeriod(("kill",), 10 * S, 12 * S), FaultFreePeriod(("kill",), 14 * S, None)]
    verdict = Recovery(healings, coordinator).check(history)
    assert [each["recovered_s"] for each in verdict.details["healings"]] == [{"n1": None}, {"n1": 0.1}]
    assert verdict.details["never"] == 1
    assert verdict.summary.startswith("nodes served again within 0.100 s")
    assert verdict.summary.endswith(
        "in one case, a node served nothing before the next fault or the end of the run"
    )


def test_first_completion_of_later_invocation() -> None:
    times = [(9, 1, "invoke"), (11, 2, "invoke"), (13, 1, "ok"), (12, 2, "ok")]
    history = [Op(0, at * S, process, kind, "read") for at, process, kind in times]  # type: ignore[arg-type]
    verdict = Recovery([FaultFreePeriod(("kill",), 10 * S, None)], lambda op: "n1").check(history)
    assert verdict.details["worst_s"] == 2.0


def test_quiet_time_is_no_outage() -> None:
    """A request that waited for another 0.05 s after the healing is all that counts before the silence."""
    history = by_time(asked("n1", 4, 20.1), asked("n2", 10.05, type="info"), asked("n2", 20.1))
    verdict = Recovery([FaultFreePeriod(("partition",), 10 * S, None)], coordinator).check(history)
    assert verdict.details["healings"][0]["recovered_s"] == {"n1": 0.1, "n2": 0.15}


def test_mismatch_counts_as_recovery() -> None:
    history = asked("n1", 11, type="fail", error="mismatch")
    verdict = Recovery([FaultFreePeriod(("kill",), 10 * S, None)], coordinator).check(history)
    assert verdict.details["worst_s"] == 0.1


def test_late_answer_does_not_count() -> None:
    asks = Op(0, 11 * S, 1, "invoke", "read")
    healings = [FaultFreePeriod(("kill",), 10 * S, 12 * S)]
    for answer in ([], [Op(0, 14 * S, 1, "ok", "read")], [Op(0, 14 * S, 1, "info", "read")]):
        verdict = Recovery(healings, coordinator).check([asks, *answer])
        assert verdict.details["healings"][0]["recovered_s"] == {"n1": None}
        assert (
            verdict.summary
            == "in one case, a node served nothing before the next fault or the end of the run"
        )


def test_coordinator_without_operations_is_skipped() -> None:
    verdict = Recovery([FaultFreePeriod(("kill",), 10 * S, 12 * S)], coordinator).check(asked("n1", 4, 13))
    assert verdict.details["healings"][0]["recovered_s"] == {}
    assert verdict.summary == "not measured: no operation followed the faults"
    assert Recovery([], coordinator).check([]).summary == "not measured: no fault ended"


def copies(at_s: float, key: str, **held: object) -> list[Op]:
    op = Op(0, round(at_s * S), 1, "invoke", "copies", key)
    return [op, Op(0, round(at_s * S), 1, "ok", "copies", key, held)]


def test_copies_become_equal() -> None:
    history = [*copies(1, "a", n1=[1], n2=[]), *copies(2, "b", n1=7, n2=7), *copies(3, "a", n1=[1], n2=[1])]
    verdict = CopiesAgree().check(history)
    assert verdict.status is Status.VALID
    assert verdict.details["converged_s"] == 3.0
    assert verdict.details["rounds"] == [[2.0, ["a"]], [3.0, []]]


def test_copies_differ_or_are_unseen() -> None:
    verdict = CopiesAgree().check([*copies(1, "a", n1=1, n2=1), *copies(2, "a", n1=1, n2=2)])
    assert (verdict.status, verdict.details["differ"]) == (Status.INVALID, ["a"])
    assert CopiesAgree().check([]).status is Status.VACUOUS
