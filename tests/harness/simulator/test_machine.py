"""Building and loading the simulator's C libraries."""

import subprocess
import sys

import pytest

from stormcellar.harness.cluster.base import ClusterError
from stormcellar.harness.doctor.local_machine import OWN_CHECKS
from stormcellar.harness.simulator import machine
from stormcellar.harness.simulator.programs.fork_server import ForkServer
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
        server.start({})
    server.close()


@pytest.mark.needs("cc")
def test_second_process_compiles_nothing(tmp_path, monkeypatch):
    (source := tmp_path / "one.c").write_text("int one;")
    library = machine.compiled(source)
    machine.compiled.cache_clear()
    monkeypatch.delattr(subprocess, "run")
    assert machine.compiled(source) == library


@pytest.mark.needs("cc")
def test_doctor_tries_the_libraries(monkeypatch):
    [check] = [check for check in OWN_CHECKS if check.name == "simulator"]
    assert check.read(check.look()).ok
    monkeypatch.setattr(machine, "compiled", lambda *sources: b"no library")
    finding = check.read(check.look())
    assert not finding.ok
    assert "LD_PRELOAD" in finding.detail
    assert "TMPDIR" in finding.remedy
