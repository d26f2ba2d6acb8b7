"""The examples of `kv --help` work in their order. Only their ports are changed."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.nodes import cluster_port, kv


@pytest.mark.real
def test_all_examples_succeed(tmp_path: Path) -> None:
    port = cluster_port()
    text = re.sub(r":700(\d)", lambda found: f":{port + int(found[1])}", kv("--help").stdout)
    examples = re.findall(r"  (kv .+?)(?=  | writes it back|$)", text, re.MULTILINE)
    assert len(examples) > 20
    examples[0] += f" --port {port}"
    (tmp_path / "backup.sh").write_text("#!/bin/sh\n")
    (tmp_path / "backup.sh").chmod(0o700)
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = os.environ | {"PATH": path, "KV_NODE": f"127.0.0.1:{port}"}
    try:
        for example in examples:
            words = ["bash", "-o", "pipefail", "-c", f"exec {example}"]
            with subprocess.Popen(words, cwd=tmp_path, env=environment, stdout=subprocess.PIPE) as shell:
                if example.startswith("kv watch"):
                    assert shell.stdout.readline(), example
                    shell.send_signal(signal.SIGINT)
                else:
                    shell.communicate()
                    assert shell.returncode == 0, example
    finally:
        kv("cluster", "stop", str(tmp_path / "lab"))
