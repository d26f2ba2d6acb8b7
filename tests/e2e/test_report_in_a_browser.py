"""The report page in a browser without network access: zoom, filters, search and details."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.runner.node_status import StatusSample
from stormcellar.harness.one_run.report.html import page
from tests.harness.one_run.report.html.test_page import HOSTILE, hostile_run, summary, wrong_run
from tests.support.browser import Browser, program
from tests.support.sample_run import EXPLANATION, WRONG, WRONG_HISTORY

pytestmark = [pytest.mark.real, pytest.mark.skipif(program() is None, reason="needs chromium")]

DRAWN = "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))"
NODES = ("n1", "n2", "n3", "n4", "n5")


def status_samples(hostile: str = "n3") -> list[StatusSample]:
    members = dict.fromkeys(NODES, "alive") | {hostile: "suspect"}
    return [
        StatusSample(float(at), node, "up" if at % 7 else "down", at * 3.0, 0.5, members, 1)
        for at in range(0, 40, 2)
        for node in (*NODES, hostile)
    ]


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with Browser() as opened:
        yield opened


@pytest.fixture
def opened(browser: Browser, tmp_path: Path) -> Iterator[Browser]:
    """The report of 12 seconds of the sample run, with a counterexample of one operation."""
    verdict = Verdict("run", Status.INVALID, "no", {"operations": WRONG[:1], "explanation": ["it is wrong"]})
    show(browser, tmp_path, page(summary(verdict=verdict), status_samples()))
    yield browser
    assert browser.errors == []


def show(browser: Browser, folder: Path, text: str) -> None:
    path = folder / "report.html"
    path.write_text(text)
    browser.requests.clear()
    browser.errors.clear()
    browser.resize(1280, 900)
    browser.open(path)
    browser.until("document.documentElement.dataset.drawn === 'yes'")
    browser.until("document.querySelector('#list tbody button') !== null")


def text(browser: Browser, selector: str) -> str:
    return str(browser.run(f"document.querySelector({json.dumps(selector)}).textContent"))


def box(browser: Browser, selector: str) -> dict[str, float]:
    script = f"""(() => {{ const found = document.querySelector({json.dumps(selector)});
      found.scrollIntoView({{ block: "center" }}); const box = found.getBoundingClientRect();
      return {{ x: box.left, y: box.top, width: box.width, height: box.height }}; }})()"""
    found: dict[str, float] = browser.run(script)
    return found


def span_s(browser: Browser) -> tuple[float, float]:
    first, _, last = text(browser, "#span").split(" s")[0].partition(" to ")
    return float(first), float(last)


def choose(browser: Browser, field: str, value: str) -> None:
    browser.run(
        f"""(() => {{ const field = document.getElementById({field!r}); field.value = {json.dumps(value)};
        field.dispatchEvent(new Event("change")); }})()"""
    )


def painted(browser: Browser, track: int, colour: str) -> int:
    """The number of pixels of a track with a colour of the style sheet."""
    found: int = browser.run(
        f"""(() => {{ const canvas = document.querySelectorAll(".track canvas")[{track}];
        const copy = new OffscreenCanvas(canvas.width, canvas.height).getContext("2d");
        copy.drawImage(canvas, 0, 0);
        const named = getComputedStyle(document.body).getPropertyValue("--{colour}").trim();
        const wanted = [1, 3, 5].map((i) => parseInt(named.slice(i, i + 2), 16));
        const {{ data }} = copy.getImageData(0, 0, canvas.width, canvas.height);
        let count = 0;
        for (let i = 0; i < data.length; i += 4) if (wanted.every((part, k) => data[i + k] === part)) count++;
        return count; }})()"""
    )
    return found


def written(browser: Browser, act: str) -> list[str]:
    """The text on visible tracks after `act`."""
    found: list[str] = browser.run(
        f"""(async () => {{ const kind = CanvasRenderingContext2D.prototype;
        const write = kind.fillText;
        const words = [];
        kind.fillText = function (text, ...more) {{ words.push(text); write.call(this, text, ...more); }};
        {act};
        await {DRAWN};
        kind.fillText = write;
        return words; }})()"""
    )
    return found


def enter(browser: Browser, field: str, value: Any) -> None:
    browser.run(
        f"""(() => {{ const field = document.getElementById({field!r}); field.value = {json.dumps(value)};
        field.dispatchEvent(new Event("input", {{ bubbles: true }})); }})()"""
    )


def test_page_opens_without_other_requests(opened: Browser) -> None:
    assert len(opened.requests) == 1
    assert opened.requests[0].startswith("file:")
    assert text(opened, "#count") == "1,000 operations"
    titles = opened.run("[...document.querySelectorAll('.track h3')].map((e) => e.firstChild.textContent)")
    assert titles == ["Whole run", "Faults", "Operations", "Rate", "Latency", "Clocks", "Membership"]


def test_touch_zooms_and_moves(opened: Browser) -> None:
    opened.resize(390, 844)
    opened.ask("Emulation.setTouchEmulationEnabled", enabled=True, maxTouchPoints=2)
    whole = span_s(opened)
    lanes = box(opened, ".lanes canvas")
    x, y = lanes["x"] + 230, lanes["y"] + 30
    opened.touch([[(x - 20 - 5 * step, y), (x + 20 + 5 * step, y)] for step in range(9)])
    spread = span_s(opened)
    assert whole[0] < spread[0] < spread[1] < whole[1]
    assert spread[1] - spread[0] == pytest.approx((whole[1] - whole[0]) / 3, rel=0.05)
    opened.touch([[(x - 10 * step, y)] for step in range(9)])
    moved = span_s(opened)
    assert moved[0] > spread[0]
    assert moved[1] - moved[0] == pytest.approx(spread[1] - spread[0], abs=0.02)
    opened.touch([[(x - 60 + 5 * step, y), (x + 60 - 5 * step, y)] for step in range(9)])
    assert span_s(opened)[1] - span_s(opened)[0] > 2 * (moved[1] - moved[0])
    assert opened.run("visualViewport.scale") == 1
    opened.ask("Emulation.setTouchEmulationEnabled", enabled=False)


def test_drag_before_the_first_frame(browser: Browser, tmp_path: Path) -> None:
    without_frames = "requestAnimationFrame = () => 1"
    script = browser.ask("Page.addScriptToEvaluateOnNewDocument", source=without_frames)
    (tmp_path / "report.html").write_text(page(summary(), status_samples()), encoding="utf-8")
    browser.open(tmp_path / "report.html")
    browser.ask("Page.removeScriptToEvaluateOnNewDocument", **script)
    browser.until("document.documentElement.dataset.drawn === 'yes'")
    lanes = box(browser, ".lanes canvas")
    browser.drag(lanes["x"] + 150, lanes["x"] + 250, lanes["y"] + 30)
    browser.until("!document.getElementById('span').textContent.startsWith('0.00')")
    assert "NaN" not in browser.run("document.getElementById('span').textContent")


def test_drag_wheel_and_keys_zoom(opened: Browser) -> None:
    whole = span_s(opened)
    lanes = box(opened, ".lanes canvas")
    y = lanes["y"] + 30
    opened.drag(lanes["x"] + 300, lanes["x"] + 500, y)
    opened.until("!document.getElementById('span').textContent.startsWith('0.00')")
    dragged = span_s(opened)
    assert whole[0] < dragged[0] < dragged[1] < whole[1]
    opened.mouse("mouseWheel", lanes["x"] + 400, y, deltaX=0, deltaY=-100, modifiers=2)
    zoomed = span_s(opened)
    assert dragged[0] < zoomed[0] < zoomed[1] < dragged[1]
    opened.click(lanes["x"] + 110, y)
    for key in "-", "ArrowRight":
        opened.key(key)
    moved = span_s(opened)
    assert moved[1] - moved[0] > zoomed[1] - zoomed[0]
    assert moved[1] > zoomed[1]
    opened.mouse("mouseWheel", lanes["x"] + 400, y, deltaX=-100, deltaY=0)
    assert span_s(opened)[1] - span_s(opened)[0] == pytest.approx(moved[1] - moved[0], abs=0.01)
    assert span_s(opened)[0] < moved[0]
    before = span_s(opened)
    overview = box(opened, ".overview canvas")
    opened.drag(overview["x"] + 500, overview["x"] + 400, overview["y"] + 20)
    assert span_s(opened)[0] < before[0] - 0.5
    opened.key("0")
    assert span_s(opened) == whole


def test_wheel_scrolls_page_before_click(opened: Browser) -> None:
    lanes = box(opened, ".lanes canvas")
    before = span_s(opened)
    opened.mouse("mouseWheel", lanes["x"] + 400, lanes["y"] + 30, deltaX=0, deltaY=-60)
    assert span_s(opened) == before


def test_filters_and_search_select_operations(opened: Browser) -> None:
    enter(opened, "f", "1")
    opened.until("document.getElementById('count').textContent === '250 of 1,000 operations'")
    enter(opened, "f", "")
    enter(opened, "node", "2")
    opened.until("document.getElementById('count').textContent === '200 of 1,000 operations'")
    enter(opened, "node", "")
    enter(opened, "process", "7, 8")
    opened.until("document.getElementById('count').textContent === '2 of 1,000 operations'")
    enter(opened, "process", "")
    enter(opened, "text", "R0")
    opened.until("document.getElementById('count').textContent === '1,000 operations'")
    enter(opened, "text", "nothing has this")
    opened.until("document.getElementById('count').textContent === '0 of 1,000 operations'")
    enter(opened, "text", "")
    opened.run("document.querySelector('.chip.ok input').click()")
    opened.until("/^[1-9]\\d* of 1,000/.test(document.getElementById('count').textContent)")
    opened.until(
        "[...document.querySelectorAll('#list td:nth-child(5)')].every((e) => e.textContent !== 'ok')"
    )


def test_click_shows_operation(opened: Browser) -> None:
    opened.run("document.querySelector('#list tbody button').click()")
    assert "read" in text(opened, "#chosen h3")
    opened.run("[...document.querySelectorAll('#chosen button')][0].click()")
    lanes = box(opened, ".lanes canvas")
    opened.key("Escape")
    assert "Click an operation" in text(opened, "#chosen")
    middle = lanes["x"] + 92 + (lanes["width"] - 102) / 2
    opened.mouse("mouseMoved", middle, lanes["y"] + 12)
    opened.until("!document.getElementById('tip').hidden")
    assert "process 0 at n1: ok" in text(opened, "#tip")
    opened.click(middle, lanes["y"] + 12)
    assert "took effect" in text(opened, "#chosen")
    opened.run("[...document.querySelectorAll('#chosen button')][1].click()")
    assert text(opened, "#count") == "1 of 1,000 operations"


def test_links_lead_into_timeline(opened: Browser) -> None:
    whole = span_s(opened)
    opened.run("document.querySelector('[data-events]').click()")
    assert "Part of a counterexample" in text(opened, "#chosen")
    near = span_s(opened)
    opened.run(DRAWN)
    assert painted(opened, 2, "mark") > 20
    assert near[1] - near[0] < (whole[1] - whole[0]) / 10
    opened.run("document.querySelector('[data-fault=\"0\"]').click()")
    assert span_s(opened)[0] < 10 < 19 < span_s(opened)[1]
    opened.until("Number(document.querySelector('#list tbody td').textContent) > 5")
    opened.run("[...document.querySelectorAll('#list tbody button')].at(-1).click()")
    assert "partition (halves" in text(opened, "#chosen dl")


def test_lanes_grouped_by_any_field(opened: Browser) -> None:
    heights = {}
    for kind in ("process", "node", "key", "operation", "client"):
        choose(opened, "lanes-by", kind)
        opened.run(DRAWN)
        heights[kind] = box(opened, ".lanes canvas")["height"]
    assert heights["key"] < heights["operation"] < heights["node"] < heights["client"] < heights["process"]


def test_pointing_shows_clocks_and_members(opened: Browser) -> None:
    tracks = "document.querySelectorAll('.track canvas')"
    for place, words in ((5, "n1: +"), (6, "suspect: n3")):
        opened.run(f"{tracks}[{place}].id = 'pointed{place}'")
        at = box(opened, f"#pointed{place}")
        opened.mouse("mouseMoved", at["x"] + 500, at["y"] + 20)
        opened.until(f"document.getElementById('tip').textContent.includes({words!r})")


def test_unfinished_operation_hides_no_label(browser: Browser, tmp_path: Path) -> None:
    events = [Op(-1, 0, 0, "invoke", "write", "k", 7)]
    for number in range(1, 5001):
        begin = number * 10_000_000
        events.append(Op(-1, begin, 1, "invoke", "write", "k", number))
        events.append(Op(-1, begin + 8_000_000, 1, "ok", "write", "k", number))
    show(browser, tmp_path, page(summary(history=events, entries=())))
    browser.run("[...document.querySelectorAll('#list tbody button')].at(-1).click()")
    browser.run("document.querySelector('#chosen .buttons button').click()")
    words = written(browser, "for (let i = 0; i < 3; i++) document.querySelector('#out').click()")
    assert {"write 7", "write 98", "write 99", "write 100"} <= set(words)


def test_simultaneous_faults_are_all_visible(browser: Browser, tmp_path: Path) -> None:
    faults = [
        FaultEntry(name, name, {"nodes": [f"n{number}"]}, 0.5 * number, 0.5 * number, True, "", 15.0)
        for number, name in enumerate(["rot", "kill"] * 6, 1)
    ]
    faults.append(FaultEntry("rot", "rot", {"nodes": ["later"]}, 16.0, 16.0, True, "", 17.0))
    show(browser, tmp_path, page(summary(entries=faults)))
    words = written(browser, "document.querySelector('#all').click()")
    assert {fault.value["nodes"][0] for fault in faults} <= set(words)
    assert box(browser, ".track:nth-child(2) canvas")["height"] == 12 * 18 + 18
    assert words.count("rot") == words.count("kill") == 1
    box(browser, ".track:nth-child(4) canvas")
    browser.run(DRAWN)
    rate = "document.querySelectorAll('.track canvas')[3].getContext('2d')"
    shade = browser.run(f"[...{rate}.getImageData(700, 1, 1, 1).data]")
    assert 180 < min(shade[:3]) < 230


def test_small_clock_offsets_have_figures(browser: Browser, tmp_path: Path) -> None:
    seen = [StatusSample(float(at), node, "up", at / 10) for at in range(12) for node in reversed(NODES)]
    show(browser, tmp_path, page(summary(), seen))
    box(browser, ".track:nth-child(6) canvas")
    words = written(browser, "document.querySelector('#all').click()")
    assert {"+1 ms", "0", "−1 ms"} <= set(words)
    legend = "[...document.querySelectorAll('.track:nth-child(6) .key')].map((e) => e.textContent)"
    assert browser.run(legend) == list(NODES)


def test_process_without_number_has_lane(browser: Browser, tmp_path: Path) -> None:
    events = [Op(-1, at, name, "invoke", "read", "k") for at, name in enumerate(("", "-3", "1e1", "4"))]
    show(browser, tmp_path, page(summary(history=[*events, Op(-1, 9, "4", "ok", "read", "k")], entries=())))
    choose(browser, "lanes-by", "node")
    words = written(browser, "document.querySelector('#all').click()")
    assert {"n5", "(none)"} <= set(words)
    assert not [word for word in words if "undefined" in word]


def test_print_shows_all_tracks(opened: Browser) -> None:
    dark = [{"name": "prefers-color-scheme", "value": "dark"}]
    opened.ask("Emulation.setEmulatedMedia", features=dark)
    opened.until("getComputedStyle(document.body).backgroundColor === 'rgb(17, 22, 29)'")
    opened.run("window.scrollTo(0, 0)")
    opened.run("window.dispatchEvent(new Event('beforeprint'))")
    assert opened.run("getComputedStyle(document.body).backgroundColor") == "rgb(255, 255, 255)"
    assert painted(opened, 6, "alive") > 1000
    assert painted(opened, 6, "ground") > 1000
    opened.run("window.dispatchEvent(new Event('afterprint'))")
    assert opened.run("getComputedStyle(document.body).backgroundColor") == "rgb(17, 22, 29)"
    assert len(opened.ask("Page.printToPDF")["data"]) > 10_000
    opened.ask("Emulation.setEmulatedMedia", features=[])


def test_report_on_phone_screen(opened: Browser) -> None:
    opened.resize(390, 844, 2)
    opened.until("document.documentElement.scrollWidth <= 390")


def test_impossible_operation_on_phone_screen(browser: Browser, tmp_path: Path) -> None:
    details = {"operations": WRONG, "explanation": EXPLANATION, "blocked_at": 6, "model": "cas-register"}
    verdict = Verdict("run", Status.INVALID, "no", details)
    show(browser, tmp_path, page(summary(history=WRONG_HISTORY, verdict=verdict)))
    browser.resize(360, 800)
    browser.until("document.documentElement.scrollWidth <= 360")
    for selector in (".bars .bad", ".bars .bad rect", ".counterexample .network"):
        drawn = box(browser, selector)
        assert drawn["width"] > 10
        assert 0 <= drawn["x"] <= 360 - drawn["width"]


def test_history_text_is_not_executed(browser: Browser, tmp_path: Path) -> None:
    seen = status_samples(HOSTILE)
    show(browser, tmp_path, page(hostile_run(), seen))
    browser.run("document.querySelector('#list tbody button').click()")
    lanes = box(browser, ".lanes canvas")
    browser.mouse("mouseMoved", lanes["x"] + 700, lanes["y"] + 20)
    assert browser.run("document.querySelectorAll('script').length") == 2
    assert (
        browser.run("document.querySelectorAll('img:not(.counterexample img), body script + script').length")
        <= 1
    )
    assert "</script>" in text(browser, "#chosen")
    assert (len(browser.requests), browser.errors) == (1 + browser.run("document.images.length"), [])
    assert not [url for url in browser.requests if not url.startswith(("file:", "data:image/svg+xml"))]


def test_lanes_by_key_are_sorted(browser: Browser, tmp_path: Path) -> None:
    events = [
        Op(2 * number + done, number * 1_000 + done, number, "ok" if done else "invoke", "read", f"k{key}")
        for number, key in enumerate((10, 2, 1))
        for done in (0, 1)
    ]
    show(browser, tmp_path, page(summary(history=events)))
    box(browser, ".lanes canvas")
    labels = written(
        browser,
        """document.getElementById("lanes-by").value = "key";
        document.getElementById("lanes-by").dispatchEvent(new Event("change"))""",
    )
    assert [word for word in labels if re.fullmatch(r"k\d+", word)][:3] == ["k1", "k2", "k10"]


def test_counterexample_wraps_on_phone(browser: Browser, tmp_path: Path) -> None:
    show(browser, tmp_path, page(wrong_run()))
    browser.resize(360, 800)
    wide = """[...document.querySelectorAll("#wrong p, #wrong li, #wrong td")]
        .filter((each) => each.getBoundingClientRect().right > 360).map((each) => each.textContent)"""
    assert browser.run(wide) == []
    assert browser.run("document.documentElement.scrollWidth") == 360
