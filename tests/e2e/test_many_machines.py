"""A search of a real server on two workers that share neither a network stack nor its files."""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import shelves
from tests.support.command import LIMIT_S, alive, eventually, harness, printed_replays
from tests.support.dask_machines import SCHEDULER, DaskMachines

pytestmark = [pytest.mark.real, pytest.mark.needs("root", "mounts", "ip", "unshare", "nsenter")]

DESCRIPTION = """
import os
from shelves import Forgetful

class Located(Forgetful):
    namespaces_per_round = 10

    def commands(self, node, nodes):
        machine = os.environ.get("DASK_MACHINE", "home")
        server = "sleep 600" if machine == "doomed" else super().commands(node, nodes)["server"]
        return {"server": ["sh", "-c", f"echo $$ >> STARTS/{machine}; exec {server}"]}
"""


def test_lost_worker_loses_no_finding(tmp_path):
    (project := tmp_path / "project").mkdir()
    for file in Path(shelves.__file__).parent.glob("shelves*.py"):
        shutil.copy(file, project)
    (project / "located.py").write_text(DESCRIPTION.replace("STARTS", str(tmp_path)))
    options = ("--system", "located:Located", "--faults", "kill,step", "--runs", "2", "--seed", "1")
    command = (sys.executable, "-m", "stormcellar.harness", "fuzz", *options, "--dask", SCHEDULER)
    (starts := tmp_path / "doomed").touch()
    with DaskMachines(project) as machines:
        machines.start_scheduler()
        doomed = machines.start_worker("doomed")
        search = machines.start("home", *command, stdout=subprocess.PIPE)
        eventually(lambda: starts.read_text() or search.poll() is not None)
        machines.start_worker("healthy")
        doomed.kill()
        output = search.communicate(timeout=LIMIT_S)[0]
    assert search.returncode == 1, output
    assert "1 job was lost at the worker tcp://10.77.0.2:" in output
    eventually(lambda: not any(alive(int(pid)) for pid in starts.read_text().split()))

    (folder,) = project.glob("runs/fuzz/*")
    records = [json.loads(line) for line in (folder / "journal.jsonl").read_text().splitlines()]
    assert {record.get("purpose", record["type"]) for record in records} >= {"sweep", "commands", "proof"}
    jobs = [record for record in records if record.get("purpose", record["type"]) not in ("proof", "sorting")]
    assert int(re.search(r"1 worker finished (\d+) jobs", output)[1]) >= len(jobs)
    assert "after drop" in output
    assert harness(project, *printed_replays(output)[0]).returncode == 1
