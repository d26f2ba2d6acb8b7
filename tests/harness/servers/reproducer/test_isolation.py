"""The trial of a script cannot reach the user's own servers."""

import os
import select
import shutil
import socket
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from stormcellar.harness.servers.reproducer import isolation

pytestmark = [pytest.mark.real, pytest.mark.needs("linux", "root")]

NOBODY = 65534
CARELESS = """
import os, socket, sys
port, path, pid = sys.argv[1:]
assert socket.socket().connect_ex(("127.0.0.1", int(port)))
assert socket.socket(socket.AF_UNIX).connect_ex(path)
assert not os.path.exists(f"/proc/{pid}")
with socket.create_server(("127.77.0.1", 0)) as node:
    socket.create_connection(node.getsockname())
print(os.getuid())
sys.exit(7)
"""


@pytest.mark.parametrize("user", [0, NOBODY])
def test_own_servers_are_out_of_reach(user):
    python = shutil.which("python3", path=os.defpath) or sys.executable  # which any user may run
    with (
        TemporaryDirectory() as folder,
        socket.create_server(("127.0.0.1", 0)) as by_port,
        socket.create_server(f"{folder}/a socket", family=socket.AF_UNIX) as by_file,
    ):
        for path in (folder, by_file.getsockname()):
            Path(path).chmod(0o777)
        arguments = [str(by_port.getsockname()[1]), by_file.getsockname(), str(os.getpid())]
        command = [python, shutil.copy(isolation.__file__, folder), python, "-c", CARELESS, *arguments]
        done = subprocess.run(command, user=user, group=user, cwd=folder, capture_output=True, text=True)
        assert (done.returncode, done.stdout) == (7, f"{user}\n"), done.stderr
        assert not select.select([by_port, by_file], [], [], 0)[0]


def test_nothing_runs_without_namespaces():
    command = ["setpriv", "--bounding-set=-sys_admin", *isolation.isolated(["echo", "harm"])]
    done = subprocess.run(command, capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (isolation.CANNOT_TELL, "")
    assert done.stderr.startswith("unshare: ")
