"""Processes inherit libraries from the fork server, and yet each start is fresh."""

import venv
from pathlib import Path

import pytest

import stormcellar
from stormcellar.harness.core.world.world import SECOND
from stormcellar.harness.simulator.programs import fork_server
from tests.support.programs.snippets import Machine

pytestmark = pytest.mark.real

LISTEN = "\nimport socket; socket.create_server(('', 0))"
IS_SHARED = """
from stormcellar.harness.simulator.inside.sharing import inherited
"""
DEPENDENT = {
    "variable": "import os; os.environ.get('PORT')",
    "all_variables": "import os; dict(os.environ)",
    "relative_file": "import os; os.path.exists('settings.ini')",
    "absolute_file": "import os; os.path.exists('/var/lib/service/data')",
    "directory": "import os; os.getcwd()",
    "arguments": "import sys; '--debug' in sys.argv",
    "kept_arguments": "from sys import argv",
    "logging": "import logging; logging.basicConfig()",
    "clock": "import datetime; datetime.datetime.now()",
    "uptime": "import time; time.monotonic()",
    "identifier": "import uuid; uuid.uuid4()",
    "chance": "import random; random.random()",
    "pid": "import os; os.getpid()",
    "host": "import socket; socket.gethostname()",
    "thread": "import threading; threading.Thread(target=int).start()",
    "descriptor": "source = open(__file__)",
    "connection": "import socket; end = socket.socket()",
    "memory": "import mmap; page = mmap.mmap(-1, 10)",
    "handler": "import signal; signal.signal(signal.SIGHUP, print)",
    "setting": "import os; os.environ['MODE'] = 'on'",
    "output": "print('welcome', flush=True)",
    "patch": "import json; json.dumps = repr",
    "marks": "from stormcellar import marks",
    "writer": "try: open(__file__ + '.log', 'w').close()\nexcept OSError: pass",
    "importer": "try: import m_clock\nexcept BaseException: pass",
}


def environment(folder, **modules):
    venv.create(folder / "venv", symlinks=True)
    for name, code in modules.items():
        (libraries_in(folder) / f"{name}.py").write_text(code)
    return str(folder / "venv/bin/python")


def libraries_in(folder):
    return next(folder.glob("venv/lib/*/site-packages"))


def test_installed_service_is_not_shared(tmp_path):
    python = environment(tmp_path, service="import os; PORT = os.environ['PORT']", helper="")
    code = IS_SHARED + "import helper, service; print('helper' in inherited, service.PORT)" + LISTEN
    with Machine(tmp_path, python=python) as machine:
        assert machine.run(code, PORT="1").split() == ["False", "1"]
        assert machine.run(code, PORT="2").split() == ["True", "2"]


def test_only_independent_modules_are_shared(tmp_path):
    harmless = {"plain": "import logging, random; open(__file__).close(); own = random.Random()"}
    harmless["optional"] = "try: import missing\nexcept ImportError: import m_plain"
    modules = {f"m_{name}": code for name, code in (DEPENDENT | harmless).items()}
    code = (
        IS_SHARED
        + "import sys; print(*sorted(name for name in [*inherited, *sys.modules] if name[:2] == 'm_'))"
    )
    with Machine(tmp_path, python=environment(tmp_path, **modules)) as machine:
        machine.server.share(list(modules), (), ["PORT"])
        assert machine.run(code).split() == ["m_optional", "m_plain"]
    assert not list(libraries_in(tmp_path).glob("*.log"))


@pytest.mark.slow
def test_usual_libraries_are_shared(tmp_path):
    """A new version of one may begin to look at its process, which would make every start slower."""
    names = [
        "celery.app.base",
        "django.db.models",
        "fastapi",
        "flask",
        "httpx",
        "psycopg",
        "redis",
        "sqlalchemy.orm",
    ]
    code = (
        f"import os, billiard; print(set({names}) - inherited, billiard.process.ORIGINAL_DIR == os.getcwd())"
    )
    with Machine(tmp_path) as machine:
        machine.server.share(names, (), ())
        assert machine.run(IS_SHARED + code) == "set() True\n"


def test_refused_module_leaves_no_trace(tmp_path):
    plugin = "import registry, time; registry.names.append('plugin'); time.time()"
    with Machine(tmp_path, python=environment(tmp_path, registry="names = []", plugin=plugin)) as machine:
        machine.server.share(["plugin"], (), ())
        code = IS_SHARED + "import plugin, registry; print('registry' in inherited, registry.names)"
        assert machine.run(code) == "True ['plugin']\n"


def test_shortcut_leads_to_the_same_modules(tmp_path):
    python = environment(tmp_path, plain="", plugin="import time; time.time()\nimport plain")
    shortcuts, outputs = {}, []
    for _ in range(2):
        with Machine(tmp_path, python=python) as machine:
            machine.server._shortcuts = shortcuts
            machine.server.share(["plugin"], (), ())
            outputs.append(
                (
                    machine.run(IS_SHARED + "print(sorted(inherited))"),
                    b"plugin.py" in machine.server.journal(),
                )
            )
    assert "'plain'" in outputs[0][0]
    assert outputs == [(outputs[0][0], True), (outputs[0][0], False)]


def test_changes_before_the_import_count(tmp_path):
    low = "import os; from time import sleep\ntry: from extra import MODE\n"
    low += "except ImportError: MODE = os.getenv('MODE')"
    show = IS_SHARED + "import high; print('high' in inherited, high.MODE, high.sleep is print)"
    (more := tmp_path / "more").mkdir()
    (more / "extra.py").write_text("MODE = 'extra'")
    with Machine(tmp_path, python=environment(tmp_path, low=low, high="from low import *")) as machine:
        machine.server.share(["high"], (), ())
        assert machine.run(show) == "True None False\n"
        assert machine.run("import os; os.environ['MODE'] = 'late'" + show) == "False late False\n"
        assert machine.run("import time; time.sleep = print" + show) == "False None True\n"
        assert machine.run(f"import sys; sys.path.append({str(more)!r})" + show) == "False extra False\n"


def test_package_from_source_is_not_shared(tmp_path):
    python = environment(tmp_path, shop="", helper="")
    (info := libraries_in(tmp_path) / "shop-1.dist-info").mkdir()
    for name, text in {
        "direct_url.json": '{"dir_info": {}}',
        "INSTALLER": "pip",
        "RECORD": "shop.py,,",
    }.items():
        (info / name).write_text(text)
    with Machine(tmp_path, python=python) as machine:
        machine.server.share(["shop", "helper"], (), ())
        assert machine.run(IS_SHARED + "print(inherited & {'shop', 'helper'})") == "{'helper'}\n"


def test_crash_at_import_spares_the_server(tmp_path):
    with Machine(
        tmp_path, python=environment(tmp_path, crash="import ctypes; ctypes.CDLL(None)._exit(3)")
    ) as machine:
        machine.server.share(["crash"], (), ())
        assert machine.run("print('fine')") == "fine\n"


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


def test_status_after_later_imports(machine):
    """Each import hands the server over to a fork, which is not the parent of the earlier processes."""
    first = machine.start("import ctypes, time; time.sleep(1); ctypes.CDLL(None)._exit(3)")
    machine.world.run_until(SECOND // 2)
    other = machine.neighbour()
    for module in ("fractions", "graphlib"):
        machine.server.share([module], (), ())
        other.run("")
    assert len(machine.server.pids) >= 3
    assert first.is_running
    machine.world.run_until(3 * SECOND)
    assert first.status == 3
