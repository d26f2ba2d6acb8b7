"""Files of /proc with names and paths that other programs chose."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from stormcellar.harness.cluster.local.child_process import process_state
from stormcellar.harness.hosts.agent import controller_address
from stormcellar.harness.hosts.agent.faults import kernel_clock
from stormcellar.harness.hosts.agent.linux.proc import inspect_process, mount_points, running_processes
from stormcellar.harness.hosts.agent.tracer import tracer_of
from tests.support.machine import family

NAMES = [b"a) Z 1 (", b"caf\xe9", "fünfzehn Bytesß".encode(), b"TracerPid: 7\n"]


@pytest.fixture(params=NAMES, ids=ascii)
def process(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[int]:
    """A process whose program has this name."""
    program = os.fsencode(tmp_path) + b"/" + request.param
    shutil.copy(shutil.which("sleep") or "", program)
    environment = {"SSH_CONNECTION": "UNKNOWN 65535 UNKNOWN 65535", "ODD": os.fsdecode(b"\xff")}
    with subprocess.Popen([program, "60"], env=environment) as child:
        yield child.pid
        child.kill()


@pytest.mark.real
@pytest.mark.needs("linux")
def test_process_with_odd_name(process: int) -> None:
    seen = inspect_process(process)
    assert (seen.parent, seen.ended) == (os.getpid(), False)
    assert process in running_processes()
    assert process in family(os.getpid()), "tests in other workers look at this process, too"
    assert process_state(process) in ("R", "S", "D")
    assert tracer_of(process) == 0
    assert isinstance(kernel_clock._running_time_services(), list)
    assert controller_address._above(process) == controller_address._above(os.getpid())


@pytest.mark.parametrize(
    ("field", "path"),
    [
        (rb"/a\040b\011c\012d\134e\043f", "/a b\tc\nd\\e#f"),
        (rb"/\134040", r"/\040"),
        ("/dätä".encode(), "/dätä"),
        ("/line\u2028or\x85or\x0cpage".encode(), "/line\u2028or\x85or\x0cpage"),
        (b"/caf\xe9", "/caf\udce9"),
    ],
)
def test_mount_point_with_odd_path(field: bytes, path: str) -> None:
    line = b"36 35 98:0 /root " + field + b" rw,noatime master:1 - ext3 /dev/root rw\n"
    assert mount_points(line * 2) == [path, path]


@pytest.mark.needs("linux")
def test_mount_points_of_this_process() -> None:
    assert {"/", "/proc"} <= set(mount_points())
