"""The timeline in text: sparklines, fault bars and their common columns."""

from hypothesis import given
from hypothesis import strategies as st

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.one_run.report import timeline
from stormcellar.harness.one_run.report.timeline import ASCII, UNICODE, fault_bar, sparkline

S = 1_000_000_000


@given(st.lists(st.integers(0, 10_000)))
def test_sparkline_is_monotonic(counts):
    drawn = sparkline(counts, UNICODE.spark)
    assert [char == " " for char in drawn] == [count == 0 for count in counts]
    heights = [
        height
        for _, height in sorted(zip(counts, map((" " + UNICODE.spark + "^").index, drawn), strict=True))
    ]
    assert heights == sorted(heights)
    if any(counts):
        assert UNICODE.spark[-1] in drawn


def test_fault_bar_ends_at_healing():
    entries = [FaultEntry("kill", "kill", None, 1.0, applied_s=1.0, observed=True, healed_s=3.0)]
    assert fault_bar(entries, 6, 1.0, ASCII) == " ###  "


def test_fault_bar_without_healing():
    entries = [FaultEntry("kill", "kill", None, 4.0, applied_s=4.5, observed=True)]
    assert fault_bar(entries, 6, 1.0, ASCII) == "    ##"


def test_fault_bar_prefers_effective_faults():
    bit = FaultEntry("kill", "kill", None, 1.0, applied_s=1.0, observed=True, healed_s=2.0)
    unseen = FaultEntry("kill", "kill", None, 0.0, applied_s=0.0, observed=None, healed_s=3.0)
    assert fault_bar([unseen, bit], 5, 1.0, ASCII) == fault_bar([bit, unseen], 5, 1.0, ASCII) == "?##? "


def test_fault_bar_omits_failed_injection():
    assert fault_bar([FaultEntry("kill", "kill", None, 1.0, error="no")], 3, 1.0, ASCII) == "   "


def test_fault_bar_after_last_bucket():
    entries = [FaultEntry("kill", "kill", None, 3.0, applied_s=3.0, observed=True, healed_s=9.0)]
    assert fault_bar(entries, 3, 1.0, ASCII) == "  #"


def test_timeline_aligns_operations_and_faults():
    history = [Op(time=at * S + S // 2, process=0, type="ok", f="read") for at in (0, 1, 1, 7)]
    entries = [FaultEntry("a-very-long-name", "kill", None, 1.0, applied_s=1.0, observed=True, healed_s=1.5)]
    drawn = timeline.strip(history, entries, 8.0, 26, ASCII)
    assert drawn is not None
    assert [line.rstrip() for line in drawn.plain.split("\n")] == [
        "ok            2/s =@     =",
        "                  +-------",
        "                  0 s",
        "a-very-l~      x1  #",
        "                  a full bar is the rate on its left",
    ]


def test_burst_does_not_flatten_rates():
    assert timeline.sparkline([10, 5] * 10 + [900], ASCII.spark) == "@=" * 10 + "^"


def test_history_without_times_has_no_timeline():
    assert timeline.strip([], [], 0.0, 80) is None


def test_axis_omits_label_without_room():
    history = [Op(time=at * S, process=0, type="ok", f="read") for at in range(122)]
    drawn = timeline.strip(history, [], 121.0, 140, ASCII)
    assert drawn is not None
    rule, labels = drawn.plain.split("\n")[1:3]
    assert rule.endswith("+")
    assert labels.split() == ["0", "s", *map(str, range(10, 120, 10))]
