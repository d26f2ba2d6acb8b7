"""Creates the pictures of the documentation from real runs: `make pictures`, which needs Chromium.

`finding.png` shows a finding of the README's search, whose Redis is installed with micromamba or conda.
`report.png` and `traces.png` show the reports of simulated runs at level `one`, and `live.svg` the live
display of another. The tutorial's pictures come from searches of examples/shop, which need PostgreSQL and
Redis.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from base64 import b64decode
from collections.abc import Mapping
from io import StringIO
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from rich.console import Console
from rich.terminal_theme import MONOKAI

from stormcellar.checkers.history import Op
from stormcellar.checkers.linear import Stream
from stormcellar.harness.core.interfaces.cluster import NodeState
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.run import execute
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.report.live import Live
from stormcellar.harness.search.aim.attempts import PARTS
from stormcellar.harness.servers.findings.journal import Journal
from tests.support.browser import Browser, program

IMAGES: Final = Path(__file__).parent / "images"
README: Final = Path(__file__).parents[1] / "README.md"
OLD_REDIS: Final = "redis-server=7.0.0"
PUBLISHED_BUG: Final = "dumps: lost hash/* after HINCRBYFLOAT"
FINDING_PIXELS: Final = 900
REPORTED_RUN: Final = ("run", "--level", "one", "--seed", "7", "--time-limit", "60", "--quiet")
REPORT_PIXELS: Final = 1280
TRACED_RUN: Final = ("run", "--level", "one", "--expect", "linearizable", "--faults", "partition", "--traces")
SHOP: Final = Path(__file__).parents[1] / "examples" / "shop"
LIVE_PLAN: Final = Plan(level="one", seed=5, time_limit_s=60)
LIVE_AT_S: Final = 42.5
LIVE_COLUMNS: Final = 104


def main() -> None:
    if program() is None:
        sys.exit("Chromium is missing: apt-get install chromium")
    IMAGES.mkdir(exist_ok=True)
    with TemporaryDirectory() as folder:
        draw_finding(Path(folder))
        draw_report(Path(folder))
        draw_traces(Path(folder))
        draw_live_display(Path(folder))
        draw_shop(Path(folder))


def draw_finding(folder: Path) -> None:
    """Shows only the published bug, because the search also finds some that have no public report."""
    conda = shutil.which("micromamba") or shutil.which("conda")
    if conda is None:
        sys.exit(f"{OLD_REDIS} comes from conda-forge, so put micromamba or conda on the PATH")
    redis = folder / "redis"
    options = ["--quiet", "--yes", "--override-channels", "--channel", "conda-forge", "--prefix", str(redis)]
    subprocess.run([conda, "create", *options, OLD_REDIS], check=True)
    (arguments,) = re.findall(r"^\$ harness (fuzz .*)", README.read_text(), re.MULTILINE)
    command = [sys.executable, "-m", "stormcellar.harness", *arguments.split(), "--cluster", "local"]
    path = f"{redis / 'bin'}{os.pathsep}{os.environ['PATH']}"
    subprocess.run(
        command, cwd=folder, env=os.environ | {"PATH": path}, check=False, stdout=subprocess.DEVNULL
    )
    (search,) = folder.glob("runs/fuzz/*")
    card = f"#finding-{1 + list(Journal(search).findings).index(PUBLISHED_BUG)}"
    photograph(search, "finding.png", card, width=FINDING_PIXELS)


def draw_report(folder: Path) -> None:
    photograph(recorded(folder, *REPORTED_RUN), "report.png", "body", "#hint")


def draw_traces(folder: Path) -> None:
    run = recorded(folder, *TRACED_RUN, "--seed", "7", "--time-limit", "5")
    photograph(run, "traces.png", "#wrong .counterexample")


def draw_shop(folder: Path) -> None:
    report = run_of(folder, "oversell", "test_journey.py")
    photograph(report, "shop-report.png", "body", "#finding-1 > p.faint")
    unshrunk = f", seed=1, runs=50, skip_aims={list(PARTS)}, shrink=False"
    timeline = run_of(folder, "lost", "test_shop.py", unshrunk)
    photograph(timeline, "shop-timeline.png", "#time", "#hint", zoom=0.13)


def recorded(folder: Path, *words: str) -> Path:
    command = [sys.executable, "-m", "stormcellar.harness", *words]
    subprocess.run(command, cwd=folder, check=False, stdout=subprocess.DEVNULL)
    return folder / "runs" / "latest"


def run_of(folder: Path, bug: str, file: str, options: str = "") -> Path:
    """Runs a test of the shop, with more arguments for its `chaos_run`, and returns the run that it keeps."""
    shop = shutil.copytree(SHOP, folder / bug, ignore=shutil.ignore_patterns("runs"))
    (shop / file).write_text((SHOP / file).read_text().removesuffix(")\n") + f"{options})\n")
    command = [sys.executable, "-m", "pytest", file, "--chaos", "--chaos-sim", "-x"]
    subprocess.run(
        command, cwd=shop, env=os.environ | {"SHOP_BUG": bug}, check=False, stdout=subprocess.DEVNULL
    )
    return shop / "runs/latest"


def photograph(
    run: Path, name: str, first: str, end: str = "", zoom: float = 1, width: int = REPORT_PIXELS
) -> None:
    """Saves the report from the element `first` to just above the element `end`, or else only `first`. `zoom`
    is the share of the timeline that is shown. The path of this machine's Python is left out."""
    page = run / "photographed.html"
    page.write_text((run / "report.html").read_text().replace(sys.executable, "python"))
    with Browser(width, 4000) as browser:

        def box(selector: str) -> dict[str, float]:
            return browser.run(f"document.querySelector({selector!r}).getBoundingClientRect().toJSON()")

        browser.open(page)
        browser.until("!document.scripts.length || document.documentElement.dataset.drawn === 'yes'")
        if zoom < 1:
            tracks = box("#tracks")
            left = tracks["left"] + 95
            browser.drag(left, left + zoom * (tracks["right"] - left), tracks["bottom"] - 120)
            browser.mouse("mouseMoved", 0, 0)
        browser.run("new Promise((done) => setTimeout(done, 500))")
        top = max(0, box(first)["top"] - 8)
        bottom = box(end)["top"] if end else box(first)["bottom"] + 8
        clip = {"x": 0, "y": top, "width": width, "height": bottom - top, "scale": 1}
        (IMAGES / name).write_bytes(b64decode(browser.ask("Page.captureScreenshot", clip=clip)["data"]))


class RecordedLive(Live):
    """Saves the display at `LIVE_AT_S`, and checks the history during the run without another process."""

    stream: Stream | None = None
    saved = False

    def on_op(self, op: Op) -> None:
        super().on_op(op)
        if self.stream is not None and (verdict := self.stream.feed(op)) is not None:
            self.anomaly(verdict.summary)
            self.stream = None

    def tick(self, elapsed_s: float, states: Mapping[str, NodeState]) -> None:
        super().tick(elapsed_s, states)
        if elapsed_s >= LIVE_AT_S and not self.saved:
            self.saved = True
            console = terminal(record=True)
            console.print(self.display.get_renderable())
            svg = console.export_svg(title="harness run --level one --seed 5", theme=MONOKAI)
            svg = re.sub(r"@font-face \{.*?\}", "", svg, flags=re.DOTALL)  # would load fonts from the web
            (IMAGES / "live.svg").write_text(svg)


def terminal(record: bool = False) -> Console:
    return Console(
        record=record, width=LIVE_COLUMNS, file=StringIO(), force_terminal=True, color_system="truecolor"
    )


def draw_live_display(folder: Path) -> None:
    pieces = catalog.assemble(LIVE_PLAN)
    live = RecordedLive(terminal(), LIVE_PLAN, pieces.requested)
    live.stream = pieces.workload.stream()
    with live:
        execute(LIVE_PLAN, pieces, RunDir(folder), live)


if __name__ == "__main__":
    main()
