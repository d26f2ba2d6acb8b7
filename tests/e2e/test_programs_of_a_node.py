"""The fault `program` on real nodes, each of which has a manager with a detached server, and a helper."""

import json
import sys

import pytest

from tests.support.command import call_harness, result_of

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.needs("linux")]

SERVER = """
import os, socketserver, subprocess, sys, time
role, host = sys.argv[1:]
if role == "manager":
    subprocess.Popen([sys.executable, __file__, "server", host], start_new_session=True)
    time.sleep(600)
manager = os.getppid()
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            try:
                state = open(f"/proc/{manager}/stat").read().rpartition(") ")[2][0]
            except OSError:
                state = "Z"
            self.wfile.write({"Z": b"killed", "T": b"paused"}.get(state, b"running") + b"\\n")
socketserver.ThreadingTCPServer.allow_reuse_address = socketserver.ThreadingTCPServer.daemon_threads = True
socketserver.ThreadingTCPServer((host, 23417), Handler).serve_forever()
"""
DESCRIPTION = f"""
import socket, uuid
from stormcellar import Client, Database

class Asking(Client):
    def open(self):
        self.link = socket.create_connection((self.node.host, self.node.port), 5).makefile("rw")
    def close(self):
        self.link.close()
    def generate(self, key=None):
        print(file=self.link, flush=True)
        if not (state := self.link.readline().strip()):
            raise ConnectionResetError
        return f"{{state}} {{uuid.uuid4()}}"

class Managed(Database):
    client, port, programs = Asking, 23417, ({sys.executable!r}, "sleep")
    run = {{"nodes": 1, "workload": "unique-ids", "concurrency": 2, "time-limit": 0.1, "fault-interval": 0.4}}
    def files(self, node, nodes):
        return {{"server.py": {SERVER!r}}}
    def commands(self, node, nodes):
        manager = [{sys.executable!r}, "-S", node.home + "/server.py", "manager", node.listen]
        return {{"helper": "sleep 600", "manager": manager}}
"""


def run(tmp_path, *options):
    (tmp_path / "managed.py").write_text(DESCRIPTION)
    return call_harness(tmp_path, "run", "--system", "managed:Managed", "--json", *options)


@pytest.mark.parametrize("cluster", ["local", pytest.param("netns", marks=pytest.mark.needs("root", "sshd"))])
def test_server_outlives_its_manager(tmp_path, cluster):
    situation = "program:pause=manager; wait progress; heal program; program:kill=manager; wait progress"
    result = result_of(run(tmp_path, "--cluster", cluster, "--situation", situation))
    assert result["status"] == "valid", result["summary"]
    assert [fault["observed"] for fault in result["faults"]] == [True, True]
    events = map(json.loads, (tmp_path / result["run_dir"] / "history.jsonl").read_text().splitlines())
    states = [event["value"].split()[0] for event in events if event.get("type") == "ok"]
    assert {"paused", "killed"} < set(states)
    assert states[-1] == "running"
    version = json.loads((tmp_path / result["run_dir"] / "servers.json").read_text())["nodes"]["n1"][
        "version"
    ]
    assert version.startswith("helper: sleep")
    assert "; manager: Python" in version


@pytest.mark.parametrize("cluster", ["local", pytest.param("netns", marks=pytest.mark.needs("root", "sshd"))])
def test_server_hangs_under_its_manager(tmp_path, cluster):
    situation = "program:pause-children=manager, then program:pause-children=helper"
    result = result_of(run(tmp_path, "--cluster", cluster, "--situation", situation))
    hung, childless, *_ = result["faults"]
    assert (hung["observed"], childless["observed"]) == (True, False)
    assert "n1 (1 process)" in hung["evidence"]
    assert "with program:pause=helper" in result["summary"]
    events = map(json.loads, (tmp_path / result["run_dir"] / "history.jsonl").read_text().splitlines())
    assert {event["value"].split()[0] for event in events if event.get("type") == "ok"} == {"running"}


@pytest.mark.parametrize("fault", ["program:kill=manger", "program:kill", "program"])
def test_unknown_program_is_refused(tmp_path, fault):
    done = run(tmp_path, "--faults", fault)
    assert done.returncode == 254
    assert "helper, manager" in " ".join(done.stderr.split())
