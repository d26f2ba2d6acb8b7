import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.harness.core.world.clock import EPOCH_NS, WallClock
from stormcellar.harness.core.world.world import MS, SECOND


def test_clock_before_and_after_bump():
    clock = WallClock()
    assert clock.read(5 * SECOND) == EPOCH_NS + 5 * SECOND
    assert clock.offset_ms(5 * SECOND) == 0


def test_clock_reset_after_several_bumps():
    clock = WallClock()
    clock.bump(250)
    clock.bump(-1000)
    assert clock.offset_ms(SECOND) == -750
    assert clock.read(SECOND) == EPOCH_NS + SECOND - 750 * MS
    clock.reset()
    assert clock.offset_ms(SECOND) == 0


def test_clock_never_before_1970():
    clock = WallClock()
    clock.bump(-100 * 365 * 86_400_000)
    assert clock.read(0) == 0
    assert clock.offset_ms(0) == -EPOCH_NS / MS


def test_drift_keeps_gained_time():
    clock = WallClock()
    clock.drift(1000, 5 * SECOND)
    assert clock.offset_ms(5 * SECOND) == 0
    assert clock.offset_ms(15 * SECOND) == 10
    clock.drift(-2000, 15 * SECOND)
    assert clock.offset_ms(20 * SECOND) == 0
    clock.drift(0, 25 * SECOND)
    assert clock.offset_ms(99 * SECOND) == -10
    clock.bump(3)
    assert clock.offset_ms(99 * SECOND) == -7


def test_reset_ends_drift():
    clock = WallClock()
    clock.drift(1000, 0)
    clock.reset()
    assert clock.offset_ms(50 * SECOND) == 0


def test_strobe_with_bump_and_drift():
    clock = WallClock()
    clock.bump(100)
    clock.strobe(-7000, 250, 2 * SECOND)
    at = [2 * SECOND + quarters * 250 * MS + rest for quarters in range(4) for rest in (0, 250 * MS - 1)]
    assert [clock.offset_ms(now) for now in at] == [-6900, -6900, 100, 100] * 2
    assert [clock.jumps(now) for now in at] == [1, 1, 2, 2, 3, 3, 4, 4]
    clock.drift(1000, 3 * SECOND)
    clock.bump(50)
    assert clock.offset_ms(13 * SECOND) == 100 + 50 + 10 - 7000
    clock.reset()
    assert clock.is_right(13 * SECOND)
    assert clock.jumps(13 * SECOND) == 0


@given(st.integers(1, 1000), st.integers(-(2**18), 2**18), st.lists(st.integers(0, 10**12), max_size=9))
def test_strobe_equals_repeated_bumps(period_ms, delta_ms, waits):
    clock, bumped = WallClock(), WallClock()
    clock.strobe(delta_ms, period_ms, 0)
    for now in sorted(waits):
        bumped.reset()
        bumped.bump(delta_ms if now // MS // period_ms % 2 == 0 else 0)
        assert clock.read(now) == bumped.read(now)


def test_drift_without_gain_is_wrong():
    clock = WallClock()
    assert clock.is_right(SECOND)
    clock.drift(1, SECOND)
    assert not clock.is_right(SECOND)


@pytest.mark.parametrize("period_ms", [0, -1])
def test_strobe_needs_period(period_ms):
    with pytest.raises(ValueError, match=f"1 ms or more, not {period_ms}"):
        WallClock().strobe(5, period_ms, 0)


@given(st.lists(st.tuples(st.integers(0, 10**10), st.integers(-999_999, 1_000_000)), max_size=9))
def test_drifting_clock_is_monotonic(steps):
    clock, now = WallClock(), 0
    for duration, ppm in steps:
        before = clock.read(now)
        clock.drift(ppm, now)
        assert clock.read(now) >= before
        now += duration
        assert clock.read(now) >= before


@pytest.mark.parametrize("ppm", [-1_000_000, 1_000_001])
def test_drift_rate_out_of_range(ppm):
    with pytest.raises(ValueError, match=f"not by {ppm}"):
        WallClock().drift(ppm, 0)
