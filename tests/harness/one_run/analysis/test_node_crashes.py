"""Which exits of nodes are violations, and which of them have the same cause."""

import pytest
from msgspec.structs import replace

from stormcellar.checkers.notes import FatalSignal, NodeCrashed
from stormcellar.harness.core.interfaces.cluster import StepStrike
from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.hosts.agent.last_words import last_words
from stormcellar.harness.one_run.analysis.child_crashes import ChildCrashed, with_fatal_signals
from stormcellar.harness.one_run.analysis.node_crashes import lasting_faults, node_crashes
from stormcellar.harness.one_run.analysis.reach import trigger
from stormcellar.harness.one_run.assembly.catalog import faults_for

PANIC = NodeCrashed(
    "n1", 5.0, 2, "panic: index 7 at 0xc0001", ("panic: index 7 at 0xc0001", "checksum mismatch")
)
OWN = (OwnFault("failpoint", exits=True), OwnFault("compact"))


def judged(crashes, *entries, **fields):
    plan = Plan(faults=("files", "disk", "failpoint", "compact"), own_faults=OWN, **fields)
    requested = faults_for(plan.fault_specs, plan.nodes, own=OWN).requested
    return node_crashes(plan, crashes, entries, requested)


def entry(fault, f, node="n1", from_s=1.0, healed_s=None):
    return FaultEntry(fault, f, {"nodes": [node]}, from_s, from_s, True, healed_s=healed_s)


def test_refused_fault_is_named():
    """A fault that the server has refused may have failed because of this very crash."""
    refused = FaultEntry("compact", "compact", {"nodes": ["n1"]}, 4.0, 5.1, False, healed_s=5.1)
    (violation,) = judged([PANIC], refused).violations
    assert "after an attempt of the compact fault of n1 at 4.0 s" in violation.summary
    assert violation.details["faults_before"] == []


def test_grouped_by_panic():
    alike = replace(PANIC, node="n2", panic="panic: index 912 at 0xc0ffee")
    others = [replace(PANIC, panic="panic: nil map"), NodeCrashed("n1", 6.0, -11)]
    first, *rest = judged([PANIC, *others, alike], entry("disk", "disk-slow")).violations
    assert (first.details["count"], first.details["faults_before"]) == (2, ["the disk fault of n1 at 1.0 s"])
    assert [verdict.kinds for verdict in rest] == [("panic: nil map",), ("died of SIGSEGV",)]


@pytest.mark.parametrize(
    "ids",
    [
        ("0f8fad5b-d9cb-469f-a165-70867728950e", "7C9E6679-7425-40DE-944B-E07FC1F90AE7"),
        ("01ARZ3NDEKTSV4RRFFQ69G5FAV", "01BX5ZZKBKACTAV9WEVGEMMVRZ"),
    ],
)
def test_ids_are_no_causes(ids):
    crashes = [replace(PANIC, panic=f"panic: sha256Verification of {id} failed") for id in ids]
    (violation,) = judged(crashes).violations
    assert violation.kinds == ("panic: shaNVerification of N failed",)


@pytest.mark.parametrize(
    ("fault", "is_expected"),
    [
        (entry("failpoint", "failpoint"), True),
        (entry("failpoint", "failpoint", healed_s=4.0), True),
        (entry("failpoint", "failpoint", healed_s=1.5), False),
        (entry("failpoint", "failpoint", "n2"), False),
        (entry("failpoint", "failpoint", from_s=6.0), False),
        (entry("compact", "compact"), False),
        (entry("disk", "disk-full"), True),
        (entry("disk", "disk-slow"), False),
        (entry("files", "files-flip"), False),
    ],
)
def test_faults_that_ask_for_exits(fault, is_expected):
    found = judged([PANIC], fault)
    assert (bool(found.notes), bool(found.violations)) == (is_expected, not is_expected)


@pytest.mark.parametrize(
    ("expected", "struck", "is_expected"),
    [
        ({"checksum mismatch": "files"}, "n1", True),
        ({"checksum mismatch": "files"}, "n2", False),
        ({"checksum mismatch": "kill"}, "n1", False),
        ({"checksum mismatch": "always"}, "n2", True),
        ({"bad magic": "files"}, "n1", False),
    ],
)
def test_exits_in_the_description(expected, struck, is_expected):
    found = judged([PANIC], entry("files", "files-flip", struck), expected_exits=expected)
    assert bool(found.violations) != is_expected


def test_kill_from_outside_is_no_bug():
    found = judged([NodeCrashed("n1", 5.0, -9)])
    assert (found.violations, len(found.failures)) == ([], 1)


@pytest.mark.parametrize(
    ("status", "log", "is_defect"),
    [
        (-11, "", True),
        (139, "", True),
        (-6, "db: a.c:7: f: Assertion `n > 0' failed.", True),
        (-6, "free(): invalid pointer", True),
        (1, "==7==ERROR: AddressSanitizer: heap-use-after-free", True),
        (2, "panic: runtime error: index out of range [3]", True),
        (101, "thread 'main' panicked at a.rs:3:9:\nassertion `left == right` failed", True),
        (1, 'Exception in thread "main" java.lang.NullPointerException', True),
        (-6, "PANIC:  could not write to file: No space left on device", False),
        (2, "panic: no space left on device", False),
        (1, "cannot write, so I exit", False),
    ],
)
def test_faults_only_excuse_refusals(status, log, is_defect):
    crash = NodeCrashed("n1", 5.0, status, last_words(log.splitlines()).panic)
    for fault in (entry("disk", "disk-full"), entry("failpoint", "failpoint")):
        assert bool(judged([crash], fault).violations) == is_defect


@pytest.mark.parametrize(("text", "is_expected"), [("panic", False), ("index out of range", True)])
def test_description_must_name_a_defect(text, is_expected):
    crash = NodeCrashed("n1", 5.0, 2, "panic: runtime error: index out of range")
    found = judged([crash], entry("files", "files-flip"), expected_exits={text: "files"})
    assert bool(found.violations) != is_expected


@pytest.mark.parametrize(
    ("status", "since_s", "is_expected"), [(-6, 2, True), (-6, 8, False), (-11, 2, False)]
)
def test_child_with_a_full_disk(status, since_s, is_expected):
    crash = ChildCrashed("n1", 9.0, status, "", ("it died",), since_s)
    found = judged([crash], entry("disk", "disk-full", healed_s=3.0))
    assert bool(found.violations) != is_expected


@pytest.mark.parametrize("number", [0, 3])
def test_earlier_rounds_had_faults(number):
    (violation,) = judged([PANIC], round=number).violations
    for sentence in (violation.summary, trigger(Plan(round=number), [])):
        assert ("any fault of its round" in sentence) == bool(number)


@pytest.mark.parametrize(
    ("fault", "expected_exits", "crash", "is_expected"),
    [
        (entry("disk", "disk-full", healed_s=9.5), {}, replace(PANIC, at_s=1.0), True),
        (entry("disk", "disk-full", healed_s=9.5), {}, replace(PANIC, at_s=1.0, status=-11), False),
        (entry("disk", "disk-full", healed_s=9.5), {}, PANIC, False),
        (entry("disk", "disk-slow", healed_s=9.5), {}, replace(PANIC, at_s=1.0), False),
        (entry("disk", "disk-full", healed_s=2.0), {"checksum mismatch": "disk"}, PANIC, True),
        (entry("disk", "disk-full", "n2", healed_s=9.5), {"checksum mismatch": "disk"}, PANIC, False),
    ],
)
def test_rounds_judge_like_one_run(fault, expected_exits, crash, is_expected):
    plan = Plan(faults=("disk",), expected_exits=expected_exits)
    requested = faults_for(plan.fault_specs, plan.nodes).requested
    in_one_run = node_crashes(plan, [replace(crash, at_s=crash.at_s + 10)], [fault], requested)
    in_next_round = node_crashes(plan, [crash], [], [], lasting_faults(plan, [fault], requested, -10))
    assert bool(in_next_round.violations) == bool(in_one_run.violations) != is_expected


@pytest.mark.parametrize(
    ("fault", "is_expected"),
    [
        (entry("delay", "delay-long", healed_s=2.0), True),
        (entry("delay", "delay-short", healed_s=2.0), False),
        (replace(entry("step", "step", healed_s=2.0), strikes=(StepStrike("n1", "", "hold", 1.5),)), True),
        (entry("step", "step", healed_s=2.0), False),
    ],
)
def test_long_hold_counts_as_pause(fault, is_expected):
    plan = Plan(expected_exits={"checksum mismatch": "pause"})
    in_next_round = node_crashes(plan, [PANIC], [], [], lasting_faults(plan, [fault], [], -10))
    assert bool(node_crashes(plan, [PANIC], [fault], []).notes) == bool(in_next_round.notes) == is_expected


@pytest.mark.parametrize(
    ("known", "is_child", "sentence"),
    [
        (
            [],
            True,
            "a process of n1 died of SIGSEGV in serve by 4.0 s, before any fault: no log reports that signal",
        ),
        ([NodeCrashed("n1", 5.0, -11)], False, "n1 died of SIGSEGV in serve at 5.0 s"),
        ([NodeCrashed("n1", 5.0, 139)], True, "n1 exited with status 139 (SIGSEGV) in serve at 5.0 s"),
        ([ChildCrashed("n1", 5.0, -11, "", ("it died",))], True, "a process of n1 died of SIGSEGV in serve"),
    ],
)
def test_fatal_signal_counts_once(known, is_child, sentence):
    traced = FatalSignal(NodeCrashed("n1", 4.0, -11, function="serve"), is_child)
    (violation,) = judged(with_fatal_signals(known, [traced])).violations
    assert violation.summary.startswith(sentence)
    assert violation.details["count"] == 1
    assert "serve" not in str(violation.cause)
