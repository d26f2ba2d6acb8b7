"""The folder of a finding, on its way to another machine."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tarfile
from contextlib import suppress
from pathlib import Path
from textwrap import dedent

import pytest

from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.rounds import play_rounds
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.servers.reproducer.nodes import ROOT, WAIT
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
            return f'ask() {{ {{ printf "$1" >&3; head -n 1 <&3; }} 3<>/dev/tcp/{node.host}/{node.port}; }}'
        return f"ask '{' '.join(map(str, arguments))}'" if arguments else ""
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


def followed(report, tmp_path):
    """The responses to the requests in its steps."""
    blocks = re.findall(r"```bash\n(.*?)\n *```", report.partition("## With the kept data")[0], re.DOTALL)
    script = "\n".join(map(dedent, blocks)).replace(ROOT, str(tmp_path / "by-hand"))
    script = script.replace(WAIT, "until ask ping >/dev/null 2>&1; do sleep 0.05; done")
    with subprocess.Popen(["bash", "-c", script], stdout=subprocess.PIPE, start_new_session=True) as shell:
        try:
            return [json.loads(line) for line in shell.communicate(timeout=120)[0].splitlines()]
        finally:
            with suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)


def test_finding_of_commands_travels(tmp_path):
    folder = moved_finding(tmp_path, "--workload", "dumps", "--faults", "kill", "--sweep", "off")
    report = (folder / "report.md").read_text()
    assert "3 of 3 repetitions" in report
    assert "hunter2000" not in report
    *_, before, after = followed(report, tmp_path)
    assert (len(before), after) == (1, [])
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
    report = (folder / "report.md").read_text()
    recorded = [json.loads(each) for each in re.findall("# returned (.*)", report)]
    assert "# acknowledged" in report
    assert followed(report, tmp_path)[-3:] == recorded[-3:] == [[], [], []]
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
