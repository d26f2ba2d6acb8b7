"""Children that are not in Python. `test_like_linux.py` compares their streams and statuses with Linux."""

import socket
import subprocess

import pytest

from stormcellar.harness.core.interfaces.way_out import WAY_OUT
from tests.support.programs.snippets import Machine

pytestmark = [pytest.mark.real, pytest.mark.needs("linux", "cc", "git")]
REACH = """
#include <sys/socket.h>
#include <sys/un.h>
#include <string.h>
int main(int count, char **words) {
    struct sockaddr_un to = {AF_UNIX};
    strcpy(to.sun_path, words[1]);
    return connect(socket(AF_UNIX, SOCK_STREAM, 0), (void *)&to, sizeof to);
}"""


@pytest.fixture
def project(tmp_path):
    (tmp_path / "project").mkdir()
    (tmp_path / "project/notes").write_text("mine\n")
    return tmp_path / "project"


@pytest.fixture
def machine(tmp_path, project):
    (tmp_path / "machine").mkdir()
    with Machine(tmp_path / "machine", project=project) as machine:
        yield machine


def shell(line):
    return f"import os\nos.system({line!r})"


def build(program, *options):
    subprocess.run(["cc", *options, "-xc", "-", "-o", program], input=REACH, text=True, check=True)


def test_files_stay_private(machine, project):
    line = "echo a >> notes; env -i /bin/sh -c 'echo b >> notes'; git init -q; git add notes; git ls-files"
    script = "printf '#!/bin/sh\\ncat notes' > show; chmod +x show; ./show"
    code = shell(f"{line}; {script}") + "\nimport subprocess; subprocess.run('./show')"
    assert machine.run(code).split() == ["notes", *["mine", "a", "b"] * 2]
    assert [(file.name, file.read_text()) for file in project.iterdir()] == [("notes", "mine\n")]


def test_only_synced_data_survive(machine):
    home = machine.home
    machine.run(shell(f"echo 1 > {home}/synced; sync {home}/synced; echo 2 >> {home}/synced"))
    machine.lose_power()
    assert (home / "synced").read_text() == "1\n"


def test_time_and_randomness_repeat(tmp_path):
    line = "date +%s.%N; sleep 30; date +%s; shuf -i 1-999999 -n 3; echo $$; seq 3 & seq 4 6; wait"
    outputs = []
    for name in ("one", "other"):
        (tmp_path / name).mkdir()
        with Machine(tmp_path / name) as machine:
            outputs.append(machine.run(shell(line)).split())
    assert outputs[0] == outputs[1]
    assert int(outputs[0][1]) - int(float(outputs[0][0])) == 30


def test_own_server_is_not_reached(machine, project, tmp_path_factory):
    build(project / "reach")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path := str(tmp_path_factory.mktemp("own") / "socket"))
        listener.listen()
        listener.setblocking(False)
        assert f"starts sh, and it uses the Unix socket {path}," in machine.run(shell(f"./reach {path}"))
        with pytest.raises(BlockingIOError):
            listener.accept()


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (
            ["./static", "none"],
            "starts static (_execute_child in subprocess.py), which the simulation cannot control",
        ),
        (["env", "./static", "none"], "because it starts static, which is linked statically"),
        (["git", "ls-remote", "git://10.0.0.2/x"], "because it connects to 10.0.0.2:9418"),
    ],
)
def test_refusal_names_program_and_caller(machine, project, words, said):
    build(project / "static", "-static")
    message = machine.run(f"import subprocess\nsubprocess.run({words})\nprint('continued')")
    assert "snippet.py:2: `subprocess.run(" in message
    assert said in message
    assert message.endswith(f"{WAY_OUT}\n")


def test_caller_in_installed_package(machine):
    """No frame is the user's own, as when gunicorn loads an installed application."""
    code = """import _thread, time, click
_thread.start_new_thread(click.edit, ("", "sh -c 'sleep 1 &'"))
time.sleep(9)"""
    assert "/click/_termui_impl.py:" in machine.run(code)
