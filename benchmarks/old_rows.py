"""The cost of a journey's whole search in the simulator, by the number of old rows in a table that it
writes."""

from __future__ import annotations

import ctypes
import os
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from rich.table import Table

from benchmarks.databases import PR_SET_CHILD_SUBREAPER

SIZES: Final = (1, 100_000, 1_000_000)
APP: Final = Path(__file__).with_name("old_rows_app.py")
TEST: Final = """
import http.client, sys
from stormcellar import Postgres, Service, journey, run

@journey
def buy(node):
    for path in ("/new", "/again", "/new"):
        connection = http.client.HTTPConnection(node.host, node.port)
        connection.request("POST", path)
        connection.getresponse().close()

def search(path, rows):
    app = [sys.executable, path]
    nodes = {"app": [*app, "{host}", "{port}"], "db": Postgres()}
    service = Service(nodes, env={"DATABASE_URL": "{db_url}"}, prepare=[*app, "migrate", rows])
    result = run(service, buy, cluster="sim", seed=1)
    assert result.valid, result.text
"""


def measure(rows: int, folder: str) -> tuple[float, int]:
    """The CPU seconds of all processes, and the memory of the largest one in MB."""
    words = [sys.executable, "-c", f"import shop; shop.search({str(APP)!r}, {rows})"]
    env = os.environ | {"XDG_CACHE_HOME": f"{folder}/.cache", "PYTHONPATH": folder}
    with subprocess.Popen(words, cwd=folder, env=env) as test:
        _, status, usage = os.wait4(test.pid, 0)
    assert status == 0, "the search has failed"
    usages = [usage]
    with suppress(ChildProcessError):
        while (orphan := os.wait4(-1, os.WNOHANG))[0]:
            usages.append(orphan[2])
    return sum(each.ru_utime + each.ru_stime for each in usages), max(
        each.ru_maxrss for each in usages
    ) // 1024


def table() -> Table:
    """The second search finds the prepared data, so it does not load the rows again."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    result = Table(title=f"A whole search beside old rows, load {os.getloadavg()[0]:.1f}")
    for heading in ("old rows", "CPU s with loading", "CPU s", "largest process, MB"):
        result.add_column(heading, justify="right")
    for rows in SIZES:
        with TemporaryDirectory(prefix="stormcellar-") as folder:
            Path(folder, "shop.py").write_text(TEST)
            first_s, _ = measure(rows, folder)
            second_s, memory_mb = measure(rows, folder)
        result.add_row(f"{rows:,}", f"{first_s:.1f}", f"{second_s:.1f}", str(memory_mb))
    return result
