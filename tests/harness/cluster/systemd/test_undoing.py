"""The hosts undo every kind of fault by themselves, whoever is killed."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.command import environment, eventually
from tests.support.staging import NEEDS, StagingHost, staging
from tests.support.staging.web import install_web

pytestmark = [pytest.mark.real, pytest.mark.slow, NEEDS]

WATCHDOGS = "systemctl list-units --plain --no-legend 'stormcellar-*' | cut -d' ' -f1"
LEFT = """
iptables-save | grep -o STORMCELLAR | head -1
systemctl is-active web beside | grep -vx active || true
ps -eo state= | grep T | head -1
"""


def kill_agent(host: StagingHost) -> None:
    """Kills its worker, its guard and its watchdog, none of which gets the time to react."""
    worker = json.loads(host.run("cat /srv/stormcellar/hand.lock"))["holder"][0]
    guard = host.run(f"ps -o ppid= -p {worker}")
    watchdog = host.run(f"systemctl show --value -p MainPID $({WATCHDOGS})")
    assert min(worker, int(guard), int(watchdog)) > 1
    host.run(f"kill -STOP {watchdog} {guard} {worker}; kill -KILL {watchdog} {guard} {worker}")


@pytest.mark.parametrize("victims", ["harness", "agent", "harness and agent"])
def test_cluster_is_whole_after_kill(victims: str, tmp_path: Path) -> None:
    with staging(tmp_path, ["db1", "db2", "db3", "db4"]) as lab:
        for host in lab.databases:
            install_web(host)
        fenced = lab.hosts["db3"]
        fenced.add_unit("fenced", "[Unit]\nPartOf=web.service\n[Service]\nExecStart=sleep infinity\n")
        words = lab.in_hub(sys.executable, "-m", "tests.support.staging.web", str(tmp_path))
        root = Path(__file__).parents[4]
        with subprocess.Popen(words, stdout=subprocess.PIPE, cwd=root, env=environment()) as harness:
            try:
                assert harness.stdout
                assert harness.stdout.readline() == b"[]\n"
                assert [host.run(LEFT).split() for host in lab.databases] == [
                    ["STORMCELLAR", "failed"],
                    ["STORMCELLAR", "inactive", "inactive"],
                    ["STORMCELLAR", "T"],
                    ["STORMCELLAR", "T"],
                ]
                fenced.run("systemctl stop fenced")
                for host in lab.databases if "agent" in victims else ():
                    kill_agent(host)
                if "harness" in victims:
                    harness.kill()
                eventually(lambda: not any(host.run(LEFT + WATCHDOGS) for host in lab.databases), every_s=0.2)
                assert fenced.run("systemctl is-active fenced", check=False) == "inactive"
            finally:
                harness.kill()
