"""A server in C is simulated like a Python program, or refused with the reason."""

import socket
import subprocess
from pathlib import Path

import pytest

from stormcellar import Scenario, Service, invariant, operation, run

pytestmark = [pytest.mark.real, pytest.mark.needs("linux", "cc")]
SOURCE = Path(__file__).parents[3] / "support/programs/counter.c"
SHORT = {"cluster": "sim", "seed": 1, "time_limit": 1, "rate": 100, "recovery_limit": 2}


def built(folder, *options):
    subprocess.run(["cc", "-w", "-pthread", *options, "-o", folder / "counter", SOURCE], check=True)
    return folder / "counter"


@pytest.fixture(scope="module")
def counter(tmp_path_factory):
    return built(tmp_path_factory.mktemp("counter"))


def ask(node, amount):
    with socket.create_connection((node.host, node.port), 1) as connection:
        connection.sendall(f"{amount}\n".encode())
        return int(connection.makefile().readline())


class Counting(Scenario):
    @operation
    def add(self, node):
        ask(node, 1)

    @invariant
    def nothing_is_lost(self, node, history):
        assert ask(node, 0) >= len(history.ok("add"))


def counting(program, mode, **options):
    return run(Service([program, "{port}", "{data}/sum", mode], nodes=1), Counting, **SHORT | options)


def test_correct_server_repeats_itself(counter):
    result = counting(counter, "", faults=["kill", "power", "pause"], time_limit=3, check_determinism=True)
    assert result.valid, result.text


@pytest.mark.parametrize(("mode", "faults"), [("unlocked", []), ("unsynced", ["power"])])
def test_flawed_server_is_invalid(counter, mode, faults):
    assert counting(counter, mode, faults=faults).status == "invalid"


@pytest.mark.parametrize(("mode", "status"), [("", "valid"), ("unsynced", "invalid")])
def test_private_copy_meets_power(counter, tmp_path, mode, status):
    (project := tmp_path / "project").mkdir()
    (project / "sum").write_bytes(bytes(8))
    service = Service([counter, "{port}", "sum", mode], nodes=1, cwd=project)
    assert run(service, Counting, **SHORT, faults=["power"]).status == status
    assert (project / "sum").read_bytes() == bytes(8)


@pytest.mark.parametrize(
    ("mode", "reason"),
    [
        (
            "udp",
            "counter uses UDP, which the simulation cannot control; the same test works on real processes",
        ),
        ("daemon", "counter moves into the background"),
        ("crash", "ended with status -6"),
        pytest.param("stdio", "counter waits in a way that bypasses", marks=pytest.mark.slow),
    ],
)
def test_unsupported_call_fails_the_run(counter, mode, reason):
    assert reason in counting(counter, mode, faults=[]).failures[0]


def test_lines_come_through_a_pipe(counter, tmp_path):
    source = '#include <stdio.h>\nint main() { char s[4]; while (fgets(s, 4, stdin)) printf("<%s>", s); }'
    subprocess.run(["cc", "-xc", "-o", tmp_path / "lines", "-"], input=source.encode(), check=True)
    script = f"(printf ab; sleep 1; echo cd; sleep 1; printf e) | {tmp_path}/lines > {{data}}/seen"
    service = Service([counter, "{port}", "{data}/sum", ""], nodes=1, prepare=["sh", "-c", script])
    result = run(service, Counting, **SHORT, faults=[])
    assert (result.path / "nodes/data/n1/data/seen").read_text() == "<abc><d\n><e>", result.text


def test_static_program_is_refused(tmp_path):
    assert "is linked statically" in counting(built(tmp_path, "-static"), "", faults=[]).failures[0]


def test_missing_program_is_named():
    assert "cannot run no-such-server" in counting("no-such-server", "", faults=[]).failures[0]
