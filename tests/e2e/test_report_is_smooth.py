"""Zoom, movement and scrolling of a report cost hardly more with many operations than with few."""

from __future__ import annotations

from functools import cache
from pathlib import Path

import pytest

from stormcellar.harness.one_run.report.html import page
from tests.e2e.test_report_in_a_browser import box, choose, enter, show, status_samples, text
from tests.harness.one_run.report.html.test_page import summary
from tests.support.browser import Browser, program
from tests.support.many import many

pytestmark = [pytest.mark.real, pytest.mark.skipif(program() is None, reason="needs chromium")]

FEW, MANY = 1_000, 100_000
GROWTH_MAX = 10
"""Measured: 2 to 4. Drawing each operation would cost 100 times as much."""
FRAMES = 60
WHEEL = """canvas.dispatchEvent(new WheelEvent("wheel", { clientX: box.left + 500, clientY: box.top + 40,
  ctrlKey: true, bubbles: true, cancelable: true, ...turn }));"""
GESTURES = {
    "zooming in and out": "const turn = { deltaY: n % 60 < 30 ? -12 : 12 };" + WHEEL,
    "zooming to microseconds": "const turn = { deltaY: n < 45 ? -60 : 60 };" + WHEEL,
    "panning": "const turn = { deltaX: n % 40 < 20 ? 30 : -30 };" + WHEEL,
    "scrolling the page": "window.scrollTo(0, 40 * (n % 60 < 30 ? n % 60 : 60 - (n % 60)));",
    "scrolling the lanes": 'document.querySelector(".lanes .holder").scrollTop = (n % 30) * 40;',
}
MOVED = """new Promise((done) => {
  const canvas = document.querySelector(".lanes canvas");
  const box = canvas.getBoundingClientRect();
  let n = 0;
  const frame = () => {
    if (n === %d) done(0);
    else requestAnimationFrame(frame);
    %s
    n++;
  };
  requestAnimationFrame(frame);
})"""


@cache
def report(count: int) -> str:
    return page(summary(history=many(count), entries=summary().entries), status_samples())


def frame_costs_ms(browser: Browser, folder: Path, count: int, width: int, scale: int) -> dict[str, float]:
    """The CPU time of the page's thread for a frame, by gesture, with a report of `count` operations."""
    show(browser, folder, report(count))
    browser.resize(width, 900, scale)
    choose(browser, "lanes-by", "process")
    browser.ask("Performance.enable", timeDomain="threadTicks")
    costs = {}
    for name, gesture in GESTURES.items():
        box(browser, ".lanes canvas")
        before_s = cpu_s(browser)
        browser.run(MOVED % (FRAMES, gesture))
        costs[name] = (cpu_s(browser) - before_s) / FRAMES * 1000
    return costs


def cpu_s(browser: Browser) -> float:
    metrics = browser.ask("Performance.getMetrics")["metrics"]
    return float(next(metric["value"] for metric in metrics if metric["name"] == "TaskDuration"))


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize(("width", "scale"), [(1280, 1), (2000, 2)])
def test_frames_of_long_report_are_cheap(tmp_path: Path, width: int, scale: int) -> None:
    with Browser() as browser:
        few = frame_costs_ms(browser, tmp_path, FEW, width, scale)
        many = frame_costs_ms(browser, tmp_path, MANY, width, scale)
        assert max(many.values()) < GROWTH_MAX * max(few.values()), (few, many)
        assert text(browser, "#count") == "100,000 operations"
        enter(browser, "text", "r17")
        browser.until("/^[\\d,]+ of 100,000/.test(document.getElementById('count').textContent)")
        assert browser.errors == []
