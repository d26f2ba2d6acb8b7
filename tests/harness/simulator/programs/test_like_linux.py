"""The differential test: the same programs run on this machine and in the simulator."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.programs import like_linux, like_linux_gevent, like_linux_processes
from tests.support.programs.snippets import Machine

pytestmark = [pytest.mark.real, pytest.mark.skipif(sys.platform != "linux", reason="compares with Linux")]

MODULES = (like_linux, like_linux_gevent, like_linux_processes)
FILES = {name: Path(module.__file__) for module in MODULES for name in module.SAME | module.DIFFERENT}
DIFFERENT = like_linux.DIFFERENT | like_linux_processes.DIFFERENT
MANUAL = Path(__file__).parents[4] / "docs/reference/simulation.md"


@pytest.fixture(scope="module")
def machine(tmp_path_factory):
    with Machine(tmp_path_factory.mktemp("machine")) as machine:
        yield machine


def outputs(name, machine, folder):
    file = FILES[name]
    code = f"import sys; sys.argv[1:] = [{name!r}]\n{file.read_text()}"
    words = [sys.executable, "-W", "ignore::DeprecationWarning", file, name]
    real = subprocess.run(words, cwd=folder, capture_output=True, text=True, start_new_session=True)
    assert (real.returncode, real.stderr) == (0, "")
    return real.stdout, machine.run(code)


@pytest.mark.parametrize("name", [name for name in FILES if name not in DIFFERENT])
def test_same_output(name, machine, tmp_path):
    real, simulated = outputs(name, machine, tmp_path)
    assert simulated.splitlines() == real.splitlines() != []


def test_tls_under_gevent(tmp_path):
    """It needs a machine of its own, whose fork server has imported no library before the patching."""
    code = f"""from gevent import monkey; monkey.patch_all()
import runpy, sys; sys.argv[1:] = ["tls"]; runpy.run_path({like_linux.__file__!r}, run_name="__main__")"""
    real = subprocess.run([sys.executable, "-c", code], cwd=tmp_path, capture_output=True, text=True)
    with Machine(tmp_path) as machine:
        assert machine.run(code) == real.stdout != ""


@pytest.mark.parametrize("name", DIFFERENT)
def test_difference_is_in_the_manual(name, machine, tmp_path):
    real, simulated = outputs(name, machine, tmp_path)
    assert simulated != real
    assert "Traceback" not in simulated
    assert DIFFERENT[name][1] in MANUAL.read_text().partition("## Known differences from Linux")[2]


@pytest.mark.parametrize(
    "line",
    [
        "socket.socket().setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 500)",
        "socket.socketpair()[0].send(b'x', socket.MSG_OOB)",
        "socket.send_fds(socket.socketpair()[0], [b'x'], [0])",
        "os.dup2(os.pipe()[0], 9)",
        "os.dup2(1, os.pipe()[1])",
        "signal.setitimer(signal.ITIMER_PROF, 1)",
        "os.system('sleep 1 &')",
        "subprocess.run(['true'], pass_fds=os.pipe())",
        "subprocess.run([sys.executable, '-V'], preexec_fn=os.setsid)",
        "os.fork() or os.forkpty(); os.wait()",
        "os.kill(os.fork() or signal.pause(), signal.SIGSTOP)",
    ],
)
def test_other_calls_stop_the_process(line, machine):
    """Neither a handler nor the end of a thread hides it."""
    code = f"""import os, signal, socket, subprocess, sys, threading
def work():
    try:
        {line}
    except BaseException:
        pass
(thread := threading.Thread(target=work)).start()
thread.join()
print("continued")
"""
    [message] = machine.run(code).splitlines()
    assert f"snippet.py:4: `{line}`" in message
