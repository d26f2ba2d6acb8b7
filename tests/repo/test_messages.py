"""`python -m tests.messages`, as CONTRIBUTING.md shows it."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.command import environment

ROOT = Path(__file__).resolve().parents[2]


@pytest.mark.real
def test_messages_about_one_key(tmp_path: Path) -> None:
    words = ["--key", "r3", "--to", "0.5", "run", "--time-limit", "1", "--faults", "none", "--seed", "1"]
    printed = subprocess.run(
        [sys.executable, "-m", "tests.messages", *words],
        cwd=tmp_path,
        env=environment(PYTHONPATH=str(ROOT)),
        capture_output=True,
        text=True,
        check=True,
    ).stdout
    lines = re.findall(
        r"^ +([\d.]+) (n\d) (->|<-) (client \d+|n\d)  (\w+)\((?:r?id)=(\d+)", printed, re.MULTILINE
    )
    assert max(float(time) for time, *_ in lines) <= 0.5
    requests = {(node, peer, number) for _, node, _, peer, kind, number in lines if kind == "Request"}
    answers = {
        (node, peer, number) for _, node, way, peer, _, number in lines if way == "->" and "client" in peer
    }
    assert requests
    assert answers <= requests
    asked, arrived = (
        {
            (*sorted((node, peer)), number)
            for _, node, way, peer, kind, number in lines
            if (way, kind) == wanted
        }
        for wanted in (("->", "Query"), ("<-", "Query"))
    )
    assert arrived
    assert arrived <= asked
