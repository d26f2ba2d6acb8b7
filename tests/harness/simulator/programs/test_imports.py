"""Each start of a simulated process imports the service afresh, from the service's own interpreter."""

import venv
from pathlib import Path

import pytest

import stormcellar
from stormcellar.harness.simulator.programs import fork_server
from tests.support.programs.snippets import Machine

pytestmark = pytest.mark.real

LISTEN = "\nimport socket; socket.create_server(('', 0))"


def environment(folder, **modules):
    venv.create(folder / "venv", symlinks=True)
    for name, code in modules.items():
        (next(folder.glob("venv/lib/*/site-packages")) / f"{name}.py").write_text(code)
    return str(folder / "venv/bin/python")


def test_installed_service_is_not_shared(tmp_path):
    python = environment(tmp_path, service="import os; PORT = os.environ['PORT']", h11="")
    code = "import sys; print('h11' in sys.modules); import h11, service; print(service.PORT)" + LISTEN
    with Machine(tmp_path, python=python) as machine:
        assert machine.run(code, PORT="1").split() == ["False", "1"]
        assert machine.run(code, PORT="2").split() == ["True", "2"]


def test_service_gets_its_own_libraries(tmp_path, monkeypatch):
    """The harness is installed from a wheel here, so its libraries lie beside it."""
    sources, vendored = tmp_path / "sources", tmp_path / "vendored"
    for folder in (sources, vendored):
        folder.mkdir()
        (folder / "h11.py").write_text(f"OWNER = {folder.name!r}")
    (sources / "stormcellar").symlink_to(Path(stormcellar.__file__).parent)
    monkeypatch.setattr(fork_server, "SOURCES", sources)
    code = "import h11; print(h11.OWNER)" + LISTEN
    with Machine(tmp_path, python=environment(tmp_path, h11="OWNER = 'service'")) as machine:
        assert machine.run(code) == "service\n"
        assert machine.run(code, PYTHONPATH=str(vendored)) == "vendored\n"
