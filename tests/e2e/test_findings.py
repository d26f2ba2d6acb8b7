"""The folder of a finding, on its way to another machine."""

import os
import re
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.rounds import play_rounds
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.one_run.tries import Tries
from tests.support import ledger
from tests.support.command import call_harness, harness

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]

DESCRIPTION = """
import sys
from books import Ledger
print("imported", file=sys.stderr)

class Db(Ledger):
    port, namespaces_per_round = 0, 4

    def files(self, node, nodes):
        return {"conf": f"password = {self.secret}\\ntoken = hunter2000\\n"}

    def commands(self, node, nodes):
        return super().commands(node._replace(listen=node.host), nodes)

    def request_in_shell(self, method, arguments, node, nodes):
        if method == "open":
            server = f"/dev/tcp/{node.host}/{node.port}"
            return f'ask() {{ {{ printf "$1" >&3; head -n 1 <&3 | grep .; }} 3<>{server}; }}'
        return f"ask '{' '.join(map(str, arguments)) or method}'"
"""


def moved_finding(tmp_path, *options):
    (project := tmp_path / "project").mkdir()
    shutil.copy(ledger.__file__, project / "books.py")
    (project / "db.py").write_text(DESCRIPTION)
    done = harness(
        project, "fuzz", "--system", "db:Db", "--set", "flaw=forgets", "--seed", "1", "--runs", "1", *options
    )
    assert done.returncode == 1, done.stdout + done.stderr
    (folder,) = project.glob("runs/fuzz/*/findings/1")
    folder = folder.rename(tmp_path / "sent")
    shutil.rmtree(project)
    return folder


def reproduced(folder):
    """Runs its script where Stormcellar is not on the PATH."""
    return subprocess.run([folder / "reproduce.sh"], env={"PATH": os.defpath}, capture_output=True, text=True)


def test_finding_of_commands_travels(tmp_path):
    folder = moved_finding(tmp_path, "--workload", "dumps", "--faults", "kill", "--sweep", "off")
    report = (folder / "report.md").read_text()
    assert "10 of 10 repetitions" in report
    assert "hunter2000" not in report
    assert "hunter2000" not in (folder / "reproduce.sh").read_text()
    assert "We ran it once, and it showed the bug." in report
    done = reproduced(folder)
    assert done.returncode == 1
    assert re.search(r'had:\n +\["\d+"\]\ngot:\n +\[\]\n', done.stdout)
    with tarfile.open(folder / "data/n1.tar.gz") as archive:
        assert "data/snapshot" in archive.getnames()

    analyzed = harness(folder, "analyze", ".")
    assert (analyzed.returncode, analyzed.stderr) == (1, "")
    (folder / "description/conftest.py").write_text("raise SystemExit")
    plain = subprocess.run(
        [sys.executable, "-m", "pytest", "-qs"], cwd=tmp_path, capture_output=True, check=True
    )
    assert b"1 skipped" in plain.stdout
    assert b"imported" not in plain.stderr

    assert "it failed in 2 of 2 runs" in harness(tmp_path, "replay", "sent", "--repeat", "2").stdout
    fixed = Path(ledger.__file__).read_text().replace('"forgets"', '"fixed"')
    (tmp_path / "books.py").write_text(fixed)
    done = harness(tmp_path, "replay", "sent/finding.plan.json")
    assert (done.returncode, done.stdout.splitlines()[-1]) == (0, "it failed in 0 of 3 runs")


def test_finding_of_sweep_travels(tmp_path):
    folder = moved_finding(tmp_path, "--workload", "set", "--sweep", "only")
    assert len((folder / "report.md").read_text().splitlines()) < 120
    assert reproduced(folder).returncode == 1
    assert harness(tmp_path, "replay", "sent").returncode == 1


class Watched(ledger.Ledger):
    def commands(self, node, nodes):
        script = 'grep Seccomp_filters /proc/self/status; exec "$@"'
        return {"server": ["sh", "-c", script, "sh", *super().commands(node, nodes)["server"]]}


def test_repetition_keeps_the_tracer(tmp_path):
    plan = complete({"system": f"{__name__}:Watched", "faults": (), "time_limit_s": 0.1}, ())
    filters = []
    for name in ("plain", "traced"):
        with Tries(NAMES_ONLY) as tries:
            list(play_rounds(ServerCase((plan,), watches_steps=name == "traced"), tries, tmp_path / name))
        call_harness(tmp_path, "replay", name, "--repeat", "1")
        filters += [
            int((tmp_path / run / "nodes/n1.log").read_text().split()[1]) for run in (name, "runs/latest")
        ]
    assert filters[0] == filters[1] < filters[2] == filters[3]


@pytest.mark.needs("root", "sshd", "iptables", "losetup")
def test_data_come_from_mounted_disk(tmp_path):
    given = {"system": ledger.LEDGER, "cluster": "netns", "faults": (), "time_limit_s": 0.1}
    plan = complete({**given, "prepared_for": ("power",)}, ())
    with Tries(NAMES_ONLY) as tries:
        list(play_rounds(ServerCase((plan,)), tries, tmp_path))
    with tarfile.open(tmp_path / "data/n1.tar.gz") as archive:
        assert "data/snapshot" in archive.getnames()
