"""The script of a finding, in the hands of a maintainer whose program `books` is on the PATH."""

import os
import re
import select
import shlex
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.report.save import save
from stormcellar.harness.one_run.rounds import play_rounds
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.servers.executors.cluster.failures import result_of_round
from stormcellar.harness.servers.report.headline import headline
from stormcellar.harness.servers.reproducer import reproducer
from stormcellar.harness.servers.reproducer.folder import folder_of_run
from tests.support import ledger
from tests.support.command import eventually, harness

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]

NOTE = "$(exit);`exit`***&%s#"
COMMANDS = (
    "--workload",
    "dumps",
    "--writers",
    "0",
    "--situation",
    "kill:all",
    "--time-limit",
    "1",
    "--seed",
    "1",
)


class OddNotes(ledger.LedgerClient):
    def script(self, random):
        return [NOTE]


class Books(ledger.Ledger):
    client, port, namespaces_per_round = OddNotes, 0, 2

    def commands(self, node, nodes):
        return {"server": ["books", node.data, node.host, str(node.port)]}

    def request_in_shell(self, method, arguments, node, nodes):
        if method == "open":
            server = f"/dev/tcp/{node.host}/{node.port}"
            return f'ask() {{ {{ printf %s "$1" >&3; head -n 1 <&3 | grep .; }} 3<>{server}; }}'
        return shlex.join(["ask", " ".join(map(str, arguments)) or method])


class Blind(Books):
    def dump_in_shell(self, space, path, node, nodes):
        return "echo always the same"


class Careless(Books):
    """Its text for a shell names a server of the user's."""

    def request_in_shell(self, method, arguments, node, nodes):
        return f"echo harm >/dev/tcp/127.0.0.1/{os.environ['USUAL_PORT']}"


class Quiet(Books):
    port = 7420

    def commands(self, node, nodes):
        return {"server": ["sh", "-c", f"echo $((6 * 7)) is too small >{node.data}/server.log; exit 1"]}


def build(folder, flaw="", source=ledger.SERVER):
    (folder / "books").write_text(f"#!{sys.executable} -IS\nimport sys; sys.argv.append({flaw!r})\n{source}")
    (folder / "books").chmod(0o755)


def found(folder, flaw, command, *options, system="Books"):
    """Returns the script of the first finding."""
    build(folder, flaw)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", str(folder), prepend=os.pathsep)
        patch.setenv("PYTHONPATH", str(Path(__file__).parents[2]), prepend=os.pathsep)
        done = harness(folder, command, "--system", f"{__name__}:{system}", *options)
    assert done.returncode == 1, done.stdout + done.stderr
    return min(folder.glob("runs/*/2*/finding*/**/reproduce.sh"))


def without_us(folder):
    """The options for a program that finds the server in this folder, and no Stormcellar."""
    (folder / "tmp").mkdir(exist_ok=True)
    return {"env": {"PATH": f"{folder}:{os.defpath}", "TMPDIR": f"{folder}/tmp"}, "cwd": folder, "text": True}


def ran(script, folder, *arguments, **variables):
    options = without_us(folder)
    options["env"] |= variables
    done = subprocess.run([script, *arguments], capture_output=True, **options)
    assert_clean(folder)
    return done


def assert_clean(folder):
    assert not list((folder / "tmp").iterdir())
    assert f"{folder}/tmp" not in subprocess.check_output(["ps", "-ewwo", "args"], text=True)


@pytest.fixture(scope="module")
def script(tmp_path_factory):
    return found(tmp_path_factory.mktemp("run"), "forgets", "run", *COMMANDS)


@pytest.mark.needs("git")
def test_bisection_finds_the_commit(script, tmp_path):
    def git(*words):
        identity = ["-c", "user.name=A", "-c", "user.email=a@example.org"]
        return subprocess.check_output(["git", *identity, *words], **without_us(tmp_path))

    git("init", "-q")
    for number, flaw in enumerate(["", "", "broken", "", "forgets", "forgets"]):
        build(tmp_path, flaw, "sys.exit(1)" if flaw == "broken" else ledger.SERVER)
        git("add", "books")
        git("commit", "--allow-empty", "-m", f"change {number}")
    git("bisect", "start", "HEAD", "HEAD~5")
    output = git("bisect", "run", script)
    assert git("log", "-1", "--format=%s", "bisect/bad") == "change 4\n"
    assert "CANNOT TELL" in output
    assert f'["{NOTE}"]' in output
    assert_clean(tmp_path)


def test_refused_request_proves_nothing(script, tmp_path):
    build(tmp_path, "fatal-command")
    assert ran(script, tmp_path).returncode == 125


def test_other_server_gets_no_request(script, tmp_path):
    build(tmp_path)
    port = re.search(r"/dev/tcp/127.0.0.1/(\d+)", script.read_text())[1]
    with socket.create_server(("127.0.0.1", 0)) as other:
        moved = tmp_path / "moved.sh"
        moved.write_text(script.read_text().replace(port, str(other.getsockname()[1])))
        moved.chmod(0o755)
        assert ran(moved, tmp_path).returncode == 125
        with other.accept()[0] as probe:
            assert probe.recv(1) == b""


def test_trial_spares_the_users_server(tmp_path, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as own:
        monkeypatch.setenv("USUAL_PORT", str(own.getsockname()[1]))
        script = found(tmp_path, "forgets", "run", *COMMANDS, system="Careless")
        assert not select.select([own], [], [], 0)[0]
    assert "harness replay" in script.read_text()


def test_no_trial_without_isolation(script, monkeypatch):
    monkeypatch.setattr(reproducer, "why_impossible", lambda: "not permitted")
    monkeypatch.setattr(subprocess, "Popen", None)
    run = RunDir(script.parents[1])
    monkeypatch.setattr(f"{folder_of_run.__module__}.OF_RUN", "untried")
    report = (folder_of_run(run, run.read_verdict(), NAMES_ONLY) / "report.md").read_text()
    assert "We have not run it, because" in report
    assert "not permitted" in report


def test_interrupted_script_cleans_up(script, tmp_path):
    build(tmp_path, source=f"import signal; open('{tmp_path}/begun', 'w'); signal.pause()")
    with subprocess.Popen([script], **without_us(tmp_path)) as running:
        eventually((tmp_path / "begun").exists)
        running.terminate()
    assert running.returncode > 128
    assert_clean(tmp_path)


@pytest.mark.needs("strace")
@pytest.mark.parametrize(("flaw", "fault"), [("rename", "step:io-error"), ("refuses", "step:crash-before")])
def test_strace_injects_the_failpoint(tmp_path, flaw, fault):
    script = found(tmp_path, flaw, "fuzz", "--sweep", "only", "--faults", fault, "--runs", "1", "--seed", "1")
    assert "it showed the bug" in script.with_name("report.md").read_text()
    build(tmp_path)
    assert ran(script, tmp_path).returncode == 0


def test_blind_script_becomes_a_replay(tmp_path):
    script = found(tmp_path, "forgets", "run", *COMMANDS, system="Blind")
    assert "calls `harness replay`" in script.with_name("report.md").read_text()
    ours = {"HARNESS": str(Path(sys.executable).with_name("harness"))}
    assert ran(script, tmp_path).returncode == 125
    assert ran(script, tmp_path, **ours).returncode == 1
    build(tmp_path)
    assert ran(script, tmp_path, "--repeat", "1", **ours).returncode == 0
    assert not (tmp_path / "runs/replay").exists()


@pytest.mark.parametrize(
    "cluster", ["local", pytest.param("netns", marks=pytest.mark.needs("root", "sshd", "iptables"))]
)
def test_failed_start_keeps_log_files(tmp_path, monkeypatch, cluster):
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[2]), prepend=os.pathsep)
    done = harness(tmp_path, "run", "--system", f"{__name__}:Quiet", "--cluster", cluster, "--faults", "none")
    assert "n1-log-files.txt" in done.stdout
    assert "42 is too small" in (tmp_path / "runs/latest/nodes/n1-log-files.txt").read_text()


def test_crash_before_any_fault(tmp_path, monkeypatch):
    only_at_first = "import os\nif os.listdir(sys.argv[1]): sys.argv[-1] = ''"
    build(tmp_path, "fatal-operation", only_at_first + ledger.SERVER)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    plan = complete({"system": f"{__name__}:Books", "faults": (), "time_limit_s": 0.2}, ())
    with Tries(NAMES_ONLY) as tries:
        (played,) = play_rounds(ServerCase((plan,)), tries, tmp_path / "run")
    assert headline(result_of_round(played).failures[0]).count("any fault") == 1
    save(played.summary)
    script = folder_of_run(RunDir(tmp_path / "run"), played.summary.verdict, NAMES_ONLY) / "reproduce.sh"
    assert ran(script, tmp_path).returncode == 1
    build(tmp_path)
    assert ran(script, tmp_path).returncode == 0
