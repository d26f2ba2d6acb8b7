"""Which daemons go by a shifted clock: real programs, each with its own way to read the time, or none."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from stormcellar.harness.hosts.agent.context import Context
from stormcellar.harness.hosts.agent.faults import daemons, process_clock
from stormcellar.harness.hosts.agent.undo_log import UndoLog

pytestmark = [
    pytest.mark.real,
    pytest.mark.needs("linux", "cc"),
]
NODE = {"node": "n1"}
HOUR_MS = 3_600_000

READS = """
#define _GNU_SOURCE
#include <stdio.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

%s

int main(void)
{
    struct timespec now;
    puts("runs");
    fflush(stdout);
    for (;; usleep(1000)) {
        %s;
    }
}
"""
BY_LIBRARY = "clock_gettime(CLOCK_REALTIME, &now)"
GO = 'const char build[] = "\\xff" " Go buildinf:";'
"""As in a program that Go's linker made together with C code."""

PYTHON = "import time\nprint('runs', flush=True)\nwhile True: time.time(); time.sleep(0.001)"
ASKS_WHEN_TOLD = """
import os, signal, time
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
print('runs', flush=True)
while signal.sigwait([signal.SIGUSR1]):
    if os.fork() == 0:
        time.time()
        os._exit(0)
    os.wait()
    print('asked', flush=True)
"""
"""Reads the clock in a child that has already ended when the test looks."""


class Node:
    """A node with a shifted clock, and daemons given by the test."""

    def __init__(self, state_dir: Path) -> None:
        self.state_dir = state_dir
        self.context = Context(state_dir, UndoLog(state_dir / "undo.jsonl"))
        self.env: dict[str, str] = process_clock.prepare(self.context, NODE)["env"]

    def start(self, name: str, *argv: str) -> int:
        """Returns the process when it has printed that it runs."""
        daemon = {"name": name, "argv": argv, "env": self.env, "log": str(self.state_dir / name)}
        daemons.start(self.context, {**NODE, "directory": str(self.state_dir), "daemons": [daemon]})
        self.until_said(name, "runs")
        return int(daemons.look(self.context, {})["nodes"]["n1"][name]["pid"])

    def compiled(self, name: str, call: str, *options: str, more: str = "") -> int:
        program = self.state_dir / f"{name}.program"
        words = ["cc", "-x", "c", "-", "-o", str(program), *options]
        subprocess.run(words, input=READS % (more, call), text=True, check=True)
        return self.start(name, str(program))

    def until_said(self, name: str, word: str) -> None:
        until(lambda: word in (self.state_dir / name).read_text())

    def do(self, operation: str, **args: int) -> Any:
        """The daemons, by the answer."""
        return getattr(process_clock, operation)(self.context, {**NODE, **args})["daemons"]


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    (tmp_path / "real").mkdir()
    (tmp_path / "home").symlink_to("real")  # /srv may be one
    made = Node(tmp_path / "home")
    yield made
    daemons.kill(made.context, NODE)


def until(fact: Callable[[], object]) -> None:
    deadline = time.monotonic() + 20
    while not fact():
        assert time.monotonic() < deadline
        time.sleep(0.005)


ASKED = {"asked": True, "beyond": {}}
SILENT = {"asked": False, "beyond": {}}


@pytest.mark.parametrize(
    ("change", "args"),
    [
        ("bump", {"offset_ms": -HOUR_MS}),
        ("drift", {"rate_ppm": 50_000}),
        ("strobe", {"delta_ms": HOUR_MS, "period_ms": 2}),
    ],
)
def test_clock_evidence_names_readers(node: Node, change: str, args: dict[str, int]) -> None:
    node.start("python", sys.executable, "-c", PYTHON)
    node.compiled("c", BY_LIBRARY)
    node.compiled("silent", "")
    expected = {"python": ASKED, "c": ASKED, "silent": SILENT}
    assert node.do(change, **args) == expected
    assert node.do("reset") == expected


def test_programs_beyond_library(node: Node) -> None:
    node.compiled("static", BY_LIBRARY, "-static")
    node.compiled("direct", "syscall(SYS_clock_gettime, CLOCK_REALTIME, &now)")
    node.compiled("go", BY_LIBRARY, more=GO)
    node.start("cleared", "env", "-i", sys.executable, "-c", PYTHON)
    expected = {
        "static": {"asked": False, "beyond": {"static.program": "static"}},
        "direct": SILENT,
        "go": {"asked": True, "beyond": {"go.program": "go"}},
        "cleared": {"asked": False, "beyond": {Path(sys.executable).resolve().name: "environment"}},
    }
    assert node.do("bump", offset_ms=HOUR_MS) == expected
    assert node.do("reset") == expected
    programs = {program: why for daemon in expected.values() for program, why in daemon["beyond"].items()}
    assert process_clock.reach(node.context, NODE)["programs"] == {**programs, "direct.program": ""}


def test_late_question_counts_once(node: Node) -> None:
    pid = node.start("late", sys.executable, "-c", ASKS_WHEN_TOLD)
    assert node.do("bump", offset_ms=HOUR_MS) == {"late": SILENT}
    os.kill(pid, signal.SIGUSR1)
    node.until_said("late", "asked")
    assert node.do("reset") == {"late": ASKED}
    assert node.do("bump", offset_ms=HOUR_MS) == {"late": SILENT}


def test_frozen_daemon_is_no_reader(node: Node) -> None:
    node.start("frozen", sys.executable, "-c", PYTHON)
    daemons.pause(node.context, NODE)
    assert node.do("bump", offset_ms=HOUR_MS) == {}
    daemons.resume(node.context, NODE)
    assert node.do("drift", rate_ppm=1000) == {"frozen": ASKED}
