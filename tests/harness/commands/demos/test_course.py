"""Every answer of docs/course/README.md holds for the output of its step's commands.

Comments below each answer name its evidence: a claim of a demo, or a test of this file."""

from __future__ import annotations

import html
import re
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from stormcellar.checkers.carts import analyze_carts
from stormcellar.checkers.formats import read_history
from stormcellar.checkers.history import OpPair, pair
from stormcellar.harness.one_run.analysis.performance import stats_of
from stormcellar.store.core.data.quorum import FALLOVER_NANOS
from tests.harness.commands.demos.demo_runs import PARTS, SEED
from tests.support.command import call_harness, result_of

COURSE = (Path(__file__).resolve().parents[4] / "docs/course/README.md").read_text()
STEPS = dict(re.findall(r"^## (\d+)\. (.*?)(?=^## )", COURSE, re.MULTILINE | re.DOTALL))
ANSWERS = dict(re.findall(r"^### Answer (\d+)\n(.*?)(?=^### |\Z)", COURSE, re.MULTILINE | re.DOTALL))
CLAIMS = [
    (step, demo, text)
    for step, answer in ANSWERS.items()
    for demo, text in re.findall(r"^<!-- (\w+): (.*) -->$", answer, re.MULTILINE)
]


class Run(NamedTuple):
    result: dict[str, Any]
    path: Path

    @property
    def status(self) -> str:
        return self.result["status"]

    @property
    def operations(self) -> list[OpPair]:
        return pair(read_history(self.path / "history.jsonl"))

    def summary(self, checker: str) -> str:
        return next(part["summary"] for part in self.result["verdict"]["parts"] if part["checker"] == checker)

    def during(self, fault: dict[str, Any]) -> list[OpPair]:
        """The operations that began and ended while the fault was active."""
        begin, end = fault["applied_s"] * 1e9, fault["healed_s"] * 1e9
        return [
            each
            for each in self.operations
            if each.completion and begin < each.invoke.time and each.completion.time < end
        ]


@pytest.fixture
def run(tmp_path):
    """Runs the `nth` command `harness run` of a step, as the page has it."""

    def run(step: int, nth: int) -> Run:
        command = re.findall(r"^    \$ harness (run .*)$", STEPS[str(step)], re.MULTILINE)[nth]
        result = result_of(call_harness(tmp_path, *command.split(), "--json"))
        return Run(result, tmp_path / result["run_dir"])

    return run


def nodes_with_errors(operations):
    return {each.node for each in operations if each.outcome != "ok" and each.error != "mismatch"}


def sides(fault):
    """The smaller side of a partition, and the larger one."""
    return sorted({frozenset(others) for others in fault["value"]["grudge"].values()}, key=len)


def test_every_answer_has_evidence():
    assert list(ANSWERS) == list(STEPS) == [str(step) for step in range(1, 12)]
    assert all("<!-- " in answer for answer in ANSWERS.values())
    named = set(re.findall(r"<!-- (test_\w+) -->", COURSE))
    tests = {name for name in globals() if name.startswith("test_")}
    assert named == tests - {"test_every_answer_has_evidence", "test_claim_of_answer_holds"}


@pytest.mark.real
@pytest.mark.parametrize(("step", "demo", "text"), CLAIMS)
def test_claim_of_answer_holds(step, demo, text, recorded, request):
    assert f"$ harness demo {demo} --seed {SEED}\n" in STEPS[step]
    shown = recorded(demo).shown if demo in PARTS else request.getfixturevalue(f"shown_{demo}")
    assert [claim.holds for claim in shown.claims if claim.text == text] == [True]


@pytest.mark.slow
def test_one_node(run):
    one = run(1, 0)
    assert one.status == "valid"
    assert sum(each.outcome == "fail" for each in one.operations) >= 200
    assert {each.outcome for fault in one.result["faults"] for each in one.during(fault)} == {"fail"}


@pytest.mark.slow
def test_three_nodes(run):
    three = run(1, 1)
    assert three.status == "valid"
    assert nodes_with_errors(three.operations) == {"n1"}


@pytest.mark.slow
def test_both_sides_get_errors(run):
    split = run(2, 0)
    assert (split.status, len(split.result["faults"])) == ("valid", 2)
    served_by_smaller = set()
    for fault in split.result["faults"]:
        operations, both = split.during(fault), sides(fault)
        assert [len(side) for side in both] == [2, 3]
        assert all(side & nodes_with_errors(operations) for side in both)
        smaller, larger = (
            {each.key for each in operations if each.outcome == "ok" and each.node in side} for side in both
        )
        assert not smaller & larger
        served_by_smaller |= smaller
    assert served_by_smaller


@pytest.mark.slow
def test_five_replicas(run):
    """In the first second, a node may still forward the changes of a hot key to the other side."""
    split = run(2, 1)
    for fault in split.result["faults"]:
        settled = {**fault, "applied_s": fault["applied_s"] + 1}
        smaller, larger = sides(fault)
        assert nodes_with_errors(split.during(settled)) == smaller
        failed = [each for each in split.during(fault) if nodes_with_errors([each]) & larger]
        assert all(each.f != "read" and each.error == "timeout" for each in failed)


@pytest.mark.slow
def test_one_replica_is_stale(run):
    weak = run(2, 2)
    assert weak.status == "invalid"
    assert "stale" in weak.summary("linearizable")


@pytest.mark.slow
def test_removed_items_return(run):
    runs = run(3, 0), run(3, 1)
    one, quorum = (analyze_carts(read_history(each.path / "history.jsonl")).returned for each in runs)
    assert len(one) > 5 * len(quorum)
    writes = [each for each in runs[1].operations if each.f in ("add", "remove")]
    overdue = [each for each in writes if each.completion.time - each.invoke.time >= FALLOVER_NANOS]
    for removal in quorum:
        assert any(each.invoke.key == removal.invoke.key and each.start < removal.start for each in overdue)


@pytest.mark.slow
def test_overlap_is_not_enough(run):
    runs = [run(4, nth) for nth in range(3)]
    assert [each.status for each in runs] == ["invalid", "valid", "invalid"]
    assert any(each.f == "write" and each.outcome == "info" for each in runs[2].operations)


@pytest.mark.slow
def test_page_shows_disjoint_quorums(run):
    page = html.unescape(re.sub("<[^>]*>", "", (run(4, 3).path / "report.html").read_text()))
    value = re.search(r"had acknowledged the write of (\d+)", page)[1]
    stored = set(re.findall(rf"-> (n\d)  Store \w+ value={value}\b.* ⇒ Stored", page))
    answered = set(re.findall(r"-> (n\d)  Fetch \w+ ⇒ Fetched", page))
    sides = [set(side.split()) for side in re.search(r"halves: ([n\d ]+)\|([n\d ]+)", page).groups()]
    assert stored
    assert answered
    assert {(stored <= side, answered <= side) for side in sides} == {(True, False), (False, True)}


@pytest.mark.slow
def test_one_is_faster(run):
    strong, weak = (
        stats_of("read", [each for each in run(5, nth).operations if each.f == "read"]).latency_ms(0.5)
        for nth in (0, 1)
    )
    assert 2 * weak < strong


@pytest.mark.slow
def test_read_costs_little_more(shown_sharding):
    small, _, large = shown_sharding.figures["scans"].column("get_messages")
    assert small < large <= 6


@pytest.mark.slow
def test_larger_cluster_fails_less(run):
    small, large = (stats_of("", run(6, nth).operations) for nth in (0, 1))
    assert large.fail / large.total < small.fail / small.total


@pytest.mark.slow
def test_bank_needs_transactions(run):
    assert run(7, 0).status == "valid"
    without = run(7, 1)
    assert without.status == "invalid"
    assert "the total is" in without.result["summary"]


@pytest.mark.slow
def test_solution_of_incident(shown_metrics):
    (row,) = [row for row in shown_metrics.figures["rows"] if row["times_full"]]
    solution = (
        f"The disk of {row['node']} was full from {row['full_s'][0]:.1f} s to {row['room_s'][-1]:.1f} s."
    )
    assert solution in ANSWERS["10"]


@pytest.mark.slow
def test_report_draws_messages(run):
    assert 'class="sequence"' in (run(11, 0).path / "report.html").read_text()
