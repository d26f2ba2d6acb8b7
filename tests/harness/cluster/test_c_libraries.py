"""Building and loading the simulator's C libraries."""

import os
import subprocess
import sys

import pytest

from stormcellar.harness.cluster import c_libraries
from stormcellar.harness.cluster.doctor.local_machine import OWN_CHECKS
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.simulator.programs.fork_server import ForkServer
from stormcellar.harness.simulator.protocol.order import Order
from tests.support.command import harness, result_of
from tests.support.nodes import ROOT

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]

FAILING = "#!/bin/sh\necho 'fatal error: dlfcn.h: No such file' >&2\nexit 1\n"


@pytest.mark.parametrize(
    ("cc", "why"), [("", "no `cc` on PATH"), (FAILING, "dlfcn.h")], ids=["none", "fails"]
)
def test_run_stops_without_library(tmp_path, cc, why):
    if cc:
        (tmp_path / "cc").write_text(cc)
        (tmp_path / "cc").chmod(0o755)
    words = ("run", "--system", "tests.support.programs:Registers", "--cluster", "sim", "--json")
    result = result_of(harness(tmp_path, *words, PYTHONPATH=str(ROOT), PATH=str(tmp_path)))
    assert result["status"] == "failed"
    assert why in result["failures"][0]


def test_loader_message_is_shown(tmp_path):
    (tmp_path / "broken.so").write_text("no library")
    server = ForkServer(sys.executable, {"LD_PRELOAD": str(tmp_path / "broken.so")})
    with pytest.raises(ClusterError, match=r"cannot be loaded \(.*broken.so: "):
        server.start(Order([], {}, "", "", "", {}, 0, "", "", "", 0))
    server.close()


def test_fork_server_gets_no_ctrl_c():
    """A terminal sends it to a whole group of processes, and the search needs its server until it stops."""
    server = ForkServer()
    group = os.getpgid(server.pids[0])
    server.close()
    assert group != os.getpgrp()


@pytest.mark.needs("cc")
@pytest.mark.parametrize("is_writable", [True, False], ids=["writable", "read-only"])
def test_second_process_compiles_nothing(tmp_path, monkeypatch, is_writable):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    if not is_writable:  # permissions would not stop root
        (tmp_path / "__pycache__").touch()
    (source := tmp_path / "one.c").write_text("int one;")
    library = c_libraries.compiled(source)
    c_libraries.compiled.cache_clear()
    monkeypatch.delattr(subprocess, "run")
    assert c_libraries.compiled(source) == library
    assert (tmp_path / "cache").exists() != is_writable


@pytest.mark.needs("cc")
def test_changed_common_code_is_compiled(tmp_path, monkeypatch):
    monkeypatch.setattr(c_libraries, "COMMON", common := tmp_path / "common")
    common.mkdir()
    (source := tmp_path / "one.c").write_text('#include "common/name.h"')
    for name in ("first_name", "second_name"):
        (common / "name.h").write_text(f"int {name};")
        c_libraries.compiled.cache_clear()
        assert name.encode() in c_libraries.compiled(source)


@pytest.mark.needs("cc")
def test_doctor_tries_the_libraries(monkeypatch):
    [check] = [check for check in OWN_CHECKS if check.name == "simulator"]
    assert check.read(check.look()).ok
    monkeypatch.setattr(c_libraries, "compiled", lambda *sources: b"no library")
    finding = check.read(check.look())
    assert not finding.ok
    assert "LD_PRELOAD" in finding.detail
    assert "TMPDIR" in finding.remedy
