"""The commands of a user who runs a journey, stops it, fixes or accepts its finding, and runs it again."""

import os
import re
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import pytest

from tests.harness.api.plugin.test_plugin import OURS

pytest_plugins = ["pytester"]
pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.needs("linux", "cc", "redis-server")]

APP = """
import os, socket, sys, threading
from contextlib import nullcontext
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

STATE, URL = os.environ["STATE"], urlsplit(os.environ["DB"])
LOCK = threading.Lock() if STATE == "fixed" else nullcontext()
inside = []

def send(*words):
    with socket.create_connection((URL.hostname, URL.port)) as db:
        for command in [("AUTH", URL.password), words] if URL.password else [words]:
            parts = [f"${len(word)}\\r\\n{word}\\r\\n" for word in command]
            db.sendall(f"*{len(parts)}\\r\\n{''.join(parts)}".encode())
            reply = db.recv(99).decode().split()
        return reply[1:]

def hang():
    print("is hanging", flush=True)
    while True:
        pass

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        if inside and STATE == "hangs in a race":
            hang()
        inside.append(self)
        with LOCK:
            send("SET", "likes", "".join(send("GET", "likes")) + "x")
        inside.remove(self)
        self.send_response(204)
        self.end_headers()

if STATE == "hangs at its start":
    hang()
if STATE == "broken":
    import a_missing_module
ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
"""
TEST = """
import os, sys
from urllib.request import urlopen
from stormcellar import Redis, Service, journey

@journey(accepted="accepted.txt")
def like(node):
    urlopen(f"{node.url}/like", b"").close()

def test_likes(chaos_run, monkeypatch):
    if "WORKERS" in os.environ:  # which so few tries would not pay for
        useful_workers = "stormcellar.harness.search.aim.search.AimedTries._useful_workers"
        monkeypatch.setattr(useful_workers, lambda self: 2)
    programs = {"app": [sys.executable, "app.py", "{host}", "{port}"], "db": Redis()}
    service = Service(programs, env={"DB": "{db_url}"})
    chaos_run(service, like, skip_aims=["steps"], plan=os.environ.get("PLAN"))
"""


@pytest.fixture
def command(pytester, monkeypatch):
    pytester.makepyfile(app=APP, test_likes=TEST)

    def run(state, *options, **outcomes):
        monkeypatch.setenv("STATE", state)
        result = pytester.runpytest_subprocess(*OURS, "--chaos-sim", *options)
        result.assert_outcomes(**outcomes)
        return result.stdout.str()

    return run


def test_finding_is_followed_to_its_fix(command, monkeypatch):
    output = command("racy", failed=1)
    name = re.search(r"stormcellar: found ('.*?')", output)[1]
    assert re.search(r"to be confirmed: .*\n  in POST /like.*\n  compared with request 1", output)
    with monkeypatch.context() as patch:
        patch.setenv("PLAN", re.search(r"^harness replay (\S+)", output, re.M)[1])
        assert "\nharness replay runs/" in command("racy", failed=1)
    assert f"{name} could not be tried" in command("broken", failed=1)
    assert f"{name} is still there" in command("racy", "--chaos-only-earlier", failed=1)
    assert f"{name} is fixed" in command("fixed", "--chaos-only-earlier", passed=1)
    command("fixed", "--chaos-only-earlier", skipped=1)


def test_findings_of_workers_are_accepted(command, monkeypatch):
    monkeypatch.setenv("WORKERS", "1")
    (file := Path("accepted.txt")).write_text("# no end of line")
    command("racy", "--chaos-accept-all", failed=1)
    assert file.read_text().startswith("# no end of line\nrace: ")
    file.write_text(file.read_text().upper())
    assert "is fixed" not in command("racy", passed=1)


def test_search_without_tries_is_vacuous(command):
    assert "vacuous: search: " in command("racy", "--chaos-runs=1", failed=1)


def descendants(pid):
    for file in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(OSError):
            for child in file.read_text().split():
                yield child
                yield from descendants(child)


def has_text(file, text):
    with suppress(OSError):
        return text in Path(file).read_text(errors="replace")


def is_hanging(pid):
    output = Path(f"/proc/{pid}/fd/1")
    with suppress(OSError):
        return output.is_file() and has_text(output, "is hanging")


def is_running(pid):
    return has_text(f"/proc/{pid}/stat", ") Z ") is False


def wait_until(has_happened):
    deadline_s = time.monotonic() + 120
    while not has_happened():
        assert time.monotonic() < deadline_s
        time.sleep(0.05)


@pytest.mark.parametrize(
    ("place", "env", "number"),
    [
        ("--chaos-sim", {"STATE": "hangs at its start"}, signal.SIGTERM),
        ("--chaos-sim", {"STATE": "hangs in a race", "WORKERS": "1"}, signal.SIGINT),
        ("--chaos", {"STATE": "hangs in a race"}, signal.SIGTERM),
    ],
)
@pytest.mark.usefixtures("command")
def test_signal_ends_a_hanging_try(place, env, number):
    words = [sys.executable, "-m", "pytest", *OURS, place]
    with subprocess.Popen(
        words, env=os.environ | env, stdout=subprocess.PIPE, text=True, process_group=0
    ) as search:
        try:
            wait_until(lambda: search.poll() is not None or any(map(is_hanging, descendants(search.pid))))
            started = list(descendants(search.pid))
            os.killpg(search.pid, number)
            output, _ = search.communicate(timeout=50)
        finally:
            search.kill()
    assert search.returncode == pytest.ExitCode.INTERRUPTED, output
    assert "the search was interrupted" in output
    wait_until(lambda: not any(map(is_running, started)))
