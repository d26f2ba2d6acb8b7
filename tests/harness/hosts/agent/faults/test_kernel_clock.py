"""The host's own clock, on a kernel that is made up: no test may touch that of the machine."""

from __future__ import annotations

import ctypes
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stormcellar.harness.hosts.agent import command
from stormcellar.harness.hosts.agent.context import UNDOERS, Context, HostError
from stormcellar.harness.hosts.agent.faults import kernel_clock
from stormcellar.harness.hosts.agent.linux.adjtimex import Kernel, Rate, Reading, Timex
from stormcellar.harness.hosts.agent.undo_log import UndoLog
from tests.support.seeds import examples

SECOND = 1_000_000_000
OURS = {"shared": False, "harness_boot": "another"}
DISCIPLINED = Rate(10_000, 13 * 65_536)
"""A clock that a time service has found to be 13 ppm slow."""


class MadeUp(Kernel):
    """A fake kernel clock. Time passes only while the agent sleeps. `steps` is the sum of all steps."""

    def __init__(self) -> None:
        self.raw = 5 * SECOND
        self.gained = 0.0
        self.steps = 0
        self.running_at = DISCIPLINED
        self.why_not = ""
        self._one_at_a_time = threading.Lock()

    def read(self) -> Reading:
        monotonic = self.raw + round(self.gained)
        return Reading(1_700_000_000 * SECOND + monotonic + self.steps, monotonic, self.raw)

    def rate(self) -> Rate:
        return self.running_at

    def run_at(self, rate: Rate) -> None:
        self.running_at = rate

    def step(self, ns: int) -> None:
        self.steps += ns

    def whose(self) -> str:
        return self.why_not

    def sleep(self, seconds: float) -> None:
        with self._one_at_a_time:
            self.raw += round(seconds * SECOND)
            self.gained += seconds * 1000 * self.running_at.ppm()

    def error_ns(self) -> float:
        """The wall clock's offset from the correct time."""
        passed = self.raw - 5 * SECOND
        return self.read().real - (1_700_000_005 * SECOND + passed) - passed * DISCIPLINED.ppm() / 1e6


@pytest.fixture
def kernel(monkeypatch: pytest.MonkeyPatch) -> Iterator[MadeUp]:
    with made_up(monkeypatch) as kernel:
        yield kernel


class made_up:
    """Installs a fake kernel clock, on a machine without running time services."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._monkeypatch = monkeypatch

    def __enter__(self) -> MadeUp:
        kernel = MadeUp()
        self._monkeypatch.setattr(kernel_clock, "kernel", kernel)
        self._monkeypatch.setattr(command, "attempt", lambda words: (3, "inactive\n" * len(words[2:]), ""))
        return kernel

    def __exit__(self, *error: object) -> None:
        kernel_clock._stop_strobe()


@pytest.fixture
def context(tmp_path: Path) -> Context:
    return Context(tmp_path, UndoLog(tmp_path / "undo.jsonl"))


def kinds(context: Context) -> list[str]:
    return [entry.kind for entry in UndoLog(context.state_dir / "undo.jsonl").open()]


def test_bump_and_reset_clock(kernel: MadeUp, context: Context) -> None:
    told = kernel_clock.bump(context, {**OURS, "offset_ms": -90_000})
    assert told["moved_ns"] == -90 * SECOND
    kernel.sleep(20)
    assert round(kernel.error_ns()) == -90 * SECOND
    assert kinds(context) == ["clock"]
    told = kernel_clock.reset(context, OURS)
    assert told["was_ns"] == -90 * SECOND
    assert told["left_ns"] == 0 == told["jumps"]
    assert abs(kernel.error_ns()) < 2
    assert kinds(context) == []


def test_drift_and_reset_clock(kernel: MadeUp, context: Context) -> None:
    told = kernel_clock.drift(context, {**OURS, "rate_ppm": -81_920})
    assert told["rate_ppm"] == -81_920
    assert told["gained_ns"] / told["in_ns"] == pytest.approx(-0.08192)
    kernel.sleep(10)
    assert kernel.error_ns() / SECOND == pytest.approx(-0.8192 * 1.02)
    told = kernel_clock.reset(context, OURS)
    assert (told["was_ppm"], kernel.rate()) == (-81_920, DISCIPLINED)
    assert abs(kernel.error_ns()) < 2
    kernel.sleep(1000)
    assert abs(kernel.error_ns()) < 2


@given(st.integers(-100_000, 100_000))
def test_changed_rate_fits_kernel(ppm: int) -> None:
    rate = Rate(10_000, 0).changed(ppm)
    assert rate.ppm() == ppm
    assert 9_000 <= rate.tick <= 11_000
    assert abs(rate.frequency) <= 500 * 65_536


@pytest.mark.parametrize("ppm", [100_051, -327_680])
def test_drift_beyond_kernel_limit(kernel: MadeUp, context: Context, ppm: int) -> None:
    with pytest.raises(HostError, match=f"100,000 ppm at most to either side, not by {ppm:,}$"):
        kernel_clock.drift(context, {**OURS, "rate_ppm": ppm})
    assert kinds(context) == []
    assert kernel.rate() == DISCIPLINED


faults = st.one_of(
    st.tuples(st.just("bump"), st.integers(-300_000, 300_000)),
    st.tuples(st.just("drift"), st.integers(-90_000, 90_000)),
    st.tuples(st.just("sleep"), st.integers(0, 60)),
)


@settings(max_examples=examples(40))
@given(st.lists(faults, max_size=12))
def test_reset_after_random_faults(
    tmp_path_factory: pytest.TempPathFactory, done: list[tuple[str, int]]
) -> None:
    state_dir = tmp_path_factory.mktemp("home")
    context = Context(state_dir, UndoLog(state_dir / "undo.jsonl"))
    with pytest.MonkeyPatch.context() as monkeypatch, made_up(monkeypatch) as kernel:
        for what, how_much in done:
            if what == "bump":
                kernel_clock.bump(context, {**OURS, "offset_ms": how_much})
            elif what == "drift":
                kernel_clock.drift(context, {**OURS, "rate_ppm": how_much})
            else:
                kernel.sleep(how_much)
        kernel_clock.reset(context, OURS)
        assert abs(kernel.error_ns()) < kernel_clock.RIGHT_NS
        assert kernel.rate() == DISCIPLINED


def test_strobe_and_reset_clock(kernel: MadeUp, context: Context) -> None:
    told = kernel_clock.strobe(context, {**OURS, "delta_ms": 4000, "period_ms": 7})
    assert told["moved_ns"] == 4 * SECOND
    seen = set()
    wait_until(lambda: bool(seen.add(kernel.steps)) or seen == {0, 4 * SECOND})
    strobe = kernel_clock._strobe
    assert strobe is not None
    wait_until(lambda: strobe.jumps >= 10)
    told = kernel_clock.reset(context, OURS)
    assert told["jumps"] >= 10
    assert not strobe.is_alive()
    assert strobe.jumps % 2 == 0
    assert abs(kernel.error_ns()) < 2
    assert kernel.raw - 5 * SECOND >= (strobe.jumps - 2) * 7_000_000, "it is not faster than was asked"


@pytest.mark.slow
def test_bump_during_strobe(kernel: MadeUp, context: Context) -> None:
    kernel_clock.bump(context, {**OURS, "offset_ms": 100})
    kernel_clock.strobe(context, {**OURS, "delta_ms": -50, "period_ms": 1})
    for _ in range(20):
        told = kernel_clock.bump(context, {**OURS, "offset_ms": 1000})
        assert (told["moved_ns"], told["strobes"]) == (SECOND, True)
    kernel_clock._stop_strobe()
    assert kernel.steps == 20_100_000_000


def test_undo_strobe_of_killed_agent(kernel: MadeUp, context: Context) -> None:
    kernel_clock.drift(context, {**OURS, "rate_ppm": 50_000})
    kernel.step(-77 * SECOND)  # the strobe was forth, and there is no thread that would take it back
    kernel.sleep(3)
    (entry,) = UndoLog(context.state_dir / "undo.jsonl").open()
    assert "is now off by +0.000 ms" in kernel_clock.undo(entry.args)
    assert abs(kernel.error_ns()) < 2
    steps = kernel.steps
    kernel.sleep(50)
    kernel_clock.undo(entry.args)
    assert kernel.steps == steps, "the second time there is nothing to do"


def test_undo_clock_after_reboot(kernel: MadeUp, context: Context) -> None:
    kernel_clock.bump(context, {**OURS, "offset_ms": 5000})
    (entry,) = context.undo.open()
    assert kernel_clock.undo({**entry.args, "boot": "an earlier one"}).endswith("the host restarted")
    assert kernel.steps == 5 * SECOND


@pytest.mark.parametrize(
    ("args", "why_not", "said"),
    [
        ({"shared": True, "harness_boot": ""}, "", "shares its kernel with others"),
        ({"harness_boot": ""}, "", "shares its kernel with others"),
        (
            {"shared": False, "harness_boot": kernel_clock.boot_id()},
            "",
            "the harness runs on the same kernel",
        ),
        ({"shared": False, "harness_boot": ""}, "this is a container", "this is a container"),
    ],
)
def test_clock_fault_on_shared_kernel(
    kernel: MadeUp, context: Context, args: dict[str, Any], why_not: str, said: str
) -> None:
    kernel.why_not = why_not
    for operation, more in [
        (kernel_clock.bump, {"offset_ms": 1}),
        (kernel_clock.drift, {"rate_ppm": 1}),
        (kernel_clock.strobe, {"delta_ms": 1, "period_ms": 1}),
        (kernel_clock.reset, {}),
    ]:
        with pytest.raises(HostError, match=said):
            operation(context, {**args, **more})
    assert kinds(context) == []
    assert (kernel.steps, kernel.rate()) == (0, DISCIPLINED)


@pytest.mark.parametrize("offset_ms", [True, 1.5, "1", 10**13])
def test_bump_by_invalid_offset(kernel: MadeUp, context: Context, offset_ms: object) -> None:
    with pytest.raises(HostError, match=r"^offset_ms must be a whole number"):
        kernel_clock.bump(context, {**OURS, "offset_ms": offset_ms})
    assert kinds(context) == []


def test_time_services_stop_and_restart(
    kernel: MadeUp, context: Context, monkeypatch: pytest.MonkeyPatch
) -> None:
    ran: list[list[str]] = []
    states = [
        "active" if unit == "systemd-timesyncd" else "inactive" for unit in kernel_clock.TIME_SERVICE_UNITS
    ]
    monkeypatch.setattr(command, "attempt", lambda words: (0, "\n".join(states), ""))
    monkeypatch.setattr(command, "run", lambda words, limit_s: ran.append(words) or "")
    kernel_clock.bump(context, {**OURS, "offset_ms": 5000})
    kernel_clock.bump(context, {**OURS, "offset_ms": 5000})
    assert ran == [["systemctl", "stop", "systemd-timesyncd"]]
    assert kinds(context) == ["time-services", "clock"]
    kernel_clock.reset(context, OURS)
    assert kinds(context) == ["time-services"], "it would take a while to stop it for each fault"
    (entry,) = context.undo.open()
    assert UNDOERS[entry.kind](entry.args) == "started again: systemd-timesyncd"
    assert ran[1:] == [["systemctl", "start", "systemd-timesyncd"]]


def test_all_clock_faults_together(kernel: MadeUp, context: Context) -> None:
    assert kernel_clock.bump(context, {**OURS, "offset_ms": 5000})["moved_ns"] == 5 * SECOND
    drifted = kernel_clock.drift(context, {**OURS, "rate_ppm": 50_000})
    assert drifted["gained_ns"] == pytest.approx(0.05 * drifted["in_ns"])
    kernel_clock.strobe(context, {**OURS, "delta_ms": 200, "period_ms": 10})
    kernel.sleep(0.3)
    assert kernel_clock.reset(context, OURS)["left_ns"] == pytest.approx(0, abs=2)
    assert kinds(context) == []


def test_read_clocks_of_this_kernel() -> None:
    """Nothing but reading."""
    kernel = Kernel()
    before = time.time_ns(), time.monotonic_ns()
    reading = kernel.read()
    after = time.time_ns(), time.monotonic_ns()
    assert before[0] <= reading.real <= after[0]
    assert before[1] <= reading.monotonic <= after[1]
    rate = kernel.rate()
    assert 9_000 <= rate.tick <= 11_000
    assert abs(rate.ppm()) <= 100_500
    if sys.maxsize > 2**32:
        assert (ctypes.sizeof(Timex), Timex.tick.offset, Timex.seconds.offset) == (208, 88, 72)


@pytest.mark.parametrize(
    ("ns", "seconds", "microseconds"),
    [(1_500_000_000, 1, 500_000), (-1_500_000_000, -2, 500_000), (-1, 0, 0), (-1600, -1, 999_998), (0, 0, 0)],
)
def test_step_fields_for_adjtimex(
    monkeypatch: pytest.MonkeyPatch, ns: int, seconds: int, microseconds: int
) -> None:
    told: list[Timex] = []
    monkeypatch.setattr(Kernel, "_adjust", lambda self, timex: told.append(timex) or timex)
    Kernel().step(ns)
    Kernel().run_at(Rate(10_500, -3))
    assert [told[0].modes, told[0].seconds, told[0].microseconds] == [0x100, seconds, microseconds]
    assert [told[1].modes, told[1].tick, told[1].freq] == [0x4002, 10_500, -3]


def wait_until(condition: Any) -> None:
    deadline = time.monotonic() + 10
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.0001)
