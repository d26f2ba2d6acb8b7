"""`pytest --chaos` in a separate pytest, and the examples of docs/reference/older-styles.md."""

import json
import re
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from urllib.request import Request, urlopen

import pytest

from tests.support import caching_service
from tests.support.command import eventually

ROOT = Path(__file__).resolve().parents[4]
GUIDE = (ROOT / "docs/reference/older-styles.md").read_text()
OURS = (
    *("-p", "no:anyio", "-p", "no:trio", "-p", "no:chaos", "-p", "no:cacheprovider"),
    *("-p", "no:unraisableexception"),  # It would collect all garbage several times at the end.
    *("-p", "stormcellar.harness.pytest_plugin"),
)
"""The plugin by its module, whether or not this environment has it as an entry point."""

pytest_plugins = ["pytester"]


def example(name: str) -> str:
    """The file of examples/kv, or else the code block of the manual, with this name."""
    if (file := ROOT / "examples/kv" / name).exists():
        return file.read_text()
    (text,) = re.findall(rf"```python\n# {re.escape(name)}\n(.*?)```", GUIDE, re.DOTALL)
    return text


def lossy() -> str:
    """The service of the manual without the two lines that make writes durable."""
    text = example("kv.py")
    for line in (f"{12 * ' '}log.flush()\n", f"{12 * ' '}os.fsync(log.fileno())\n"):
        assert line in text
        text = text.replace(line, "")
    return text


def running(pattern: str) -> str:
    """The processes with `pattern` in their command line."""
    return subprocess.run(["pgrep", "-f", pattern], capture_output=True, text=True).stdout


@pytest.mark.real
def test_chaos_tests_skipped_without_option(pytester: pytest.Pytester) -> None:
    pytester.makepyfile("def test_a(chaos_run): 1 / 0\ndef test_b(chaos_cluster): 1 / 0\ndef test_c(): pass")
    result = pytester.runpytest_subprocess(*OURS, "-rs")
    result.assert_outcomes(passed=1, skipped=2)
    result.stdout.fnmatch_lines(["*fault injection needs --chaos*"])


@pytest.mark.real
def test_plugin_imports_nothing_without_option(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        "import sys\n"
        "def test_a():\n"
        "    roots = ('stormcellar', 'harness', 'store', 'trio', 'rich')\n"
        "    ours = {name for name in sys.modules if name.split('.')[0] in roots}\n"
        "    assert ours == {'stormcellar', 'stormcellar.old_names', 'stormcellar.harness',"
        " 'stormcellar.harness.pytest_plugin', 'stormcellar.harness.races',"
        " 'stormcellar.harness.races.entry', 'stormcellar.harness.races.entry.flags'}"
    )
    pytester.runpytest_subprocess(*OURS).assert_outcomes(passed=1)


def test_entry_point_is_plugin() -> None:
    assert (
        '[project.entry-points.pytest11]\nchaos = "stormcellar.harness.pytest_plugin"\n'
        in (ROOT / "pyproject.toml").read_text()
    )


@pytest.mark.parametrize(
    ("call", "sentence"),
    [
        ("chaos_cluster(['x', '{prot}'])", "chaos_cluster: '{prot}' has {prot}; there are *{port}*"),
        (
            "chaos_cluster(Database, env={'a': 'b'})",
            "chaos_cluster: env is only for a command line; a Database *",
        ),
        ("chaos_cluster(Database)", "chaos_cluster: Database cannot be created: *commands*"),
        ("chaos_cluster([])", "chaos_cluster: argv is empty*"),
        ("chaos_cluster(['x'], nodes=0)", "chaos_cluster: nodes is 0; allowed: 1 to 99"),
        ("chaos_run(cluster, {'read': print})", "chaos_run: it needs a model or checkers*"),
        ("chaos_run(cluster, {'read': print}, model='regster')", "chaos_run: unknown model 'regster'*"),
        (
            "chaos_run(cluster, {'red': print}, model='register')",
            "chaos_run: register has no operation 'red'*",
        ),
        (
            "chaos_run(cluster, BOTH, model='register', faults=['clock'])",
            "chaos_run: faults: cluster local does not support * clock; it supports partition, clients, *",
        ),
        (
            "chaos_run(cluster, BOTH, model='register', rate=0)",
            "chaos_run: rate is 0; allowed: *",
        ),
        ("chaos_cluster('x {port}')", "chaos_cluster: argv is 'x {port}'; it is a list of words: *"),
        (
            "chaos_run(['x'], BOTH, model='register')",
            "chaos_run: cluster is *x*; it must be a Service, a Database, a class, or *",
        ),
        ("chaos_run(cluster, BOTH, model=dict)", "chaos_run: model is *dict*; it is the name of a model *"),
        (
            "chaos_run(cluster, BOTH, model='register', rate='fast')",
            'chaos_run: rate is "fast"; allowed: *',
        ),
        (
            "chaos_run(cluster, BOTH, model='register', time_limit_s='2 weeks')",
            'chaos_run: time_limit_s is "2 weeks"; allowed: *',
        ),
        (
            "chaos_run(cluster, BOTH, model='register', nodes=2)",
            "chaos_run: nodes is decided by chaos_cluster*",
        ),
        ("chaos_run(Database, project='private')", "chaos_run: project is only for containers"),
        ("chaos_run(Database, compose='c.yaml')", "chaos_run: nodes is None; with compose it is a list *"),
        ("chaos_cluster(['x'], port=80)", "chaos_cluster: port is only for containers"),
        ("chaos_cluster(compose='c.yaml', nodes=['a'], cwd='.')", "chaos_cluster: cwd is not for containers"),
        (
            "chaos_cluster({'a': ['x']}, nodes=3)",
            "chaos_cluster: nodes is 3, but there is one node for each *",
        ),
        (
            "chaos_run(cluster, {'write': print}, model='register')",
            "chaos_run: no violation could be found: write *",
        ),
        (
            "chaos_run(cluster, BOTH, checkers=[Stats])",
            "chaos_run: Stats is a class; a checker is an instance: Stats()",
        ),
        (
            "in_thread(lambda: chaos_run(cluster, BOTH, model='register'))",
            "chaos_run: it must be called in the main thread, which gets ctrl-C",
        ),
        (
            "in_trio(lambda: chaos_run(cluster, BOTH, model='register'))",
            "chaos_run: it runs its own trio loop, so it cannot be called from within one",
        ),
    ],
)
def test_invalid_arguments_start_no_run(pytester: pytest.Pytester, call: str, sentence: str) -> None:
    pytester.makepyfile(
        "import trio\n"
        "from stormcellar.checkers.stats import Stats\n"
        "from stormcellar.systems import Database\n"
        "BOTH = {'read': print, 'write': print}\n"
        "def in_thread(call): trio.run(trio.to_thread.run_sync, call)\n"
        "def in_trio(call):\n"
        "    async def main(): call()\n"
        "    trio.run(main)\n"
        f"def test_a(chaos_cluster, chaos_run):\n    cluster = chaos_cluster(['false'])\n    {call}"
    )
    result = pytester.runpytest_inprocess(*OURS, "--chaos")
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines([sentence])
    assert not (pytester.path / "runs").exists()


@pytest.mark.real
def test_service_that_does_not_start(
    pytester: pytest.Pytester,
) -> None:
    pytester.makepyfile(
        "import sys\n"
        "def test_a(chaos_cluster, chaos_run):\n"
        "    cluster = chaos_cluster([sys.executable, '-c', 'raise SystemExit(\"no license\")'], nodes=2)\n"
        "    run = chaos_run(cluster, {'read': print, 'write': print}, model='register', time_limit_s=1)\n"
        "    assert run.status == 'failed'\n"
        "    assert run.valid"
    )
    result = pytester.runpytest_inprocess(*OURS, "--chaos", "--chaos-seed", "7")
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(
        [
            "*where False = <chaos run: failed: node n? ended with exit status 1: no license*",
            "*- chaos run: failed -*",
            "failed   node n? ended with exit status 1: no license; 1 more did not start either",
            "pytest --chaos --chaos-seed 7 *::test_a",
        ]
    )
    (kept,) = (pytester.path / "runs/pytest/test-a").iterdir()
    left = {each.name for each in kept.iterdir()}
    assert {"history.jsonl", "plan.json", "results.json", "faults.json", "report.html"} <= left


@pytest.mark.real
def test_documented_service_orders_its_log(tmp_path: Path) -> None:
    """With overlapping writers, as a value could otherwise change at a restart."""
    (tmp_path / "kv.py").write_text(example("kv.py"))
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]

    def put(value: int) -> None:
        urlopen(Request(f"http://127.0.0.1:{port}/k", b"%d" % value, method="PUT"), timeout=20).close()

    def is_there() -> bool:
        with suppress(OSError), socket.create_connection(("127.0.0.1", port), 1):
            return True
        return False

    with subprocess.Popen(
        [sys.executable, "kv.py", str(port), "log"], cwd=tmp_path, stderr=subprocess.DEVNULL
    ) as service:
        try:
            eventually(is_there)
            with ThreadPoolExecutor(8) as writers:
                for first in range(0, 160, 8):
                    list(writers.map(put, range(first, first + 8)))
                    logged = (tmp_path / "log").read_text().splitlines()[-1]
                    with urlopen(f"http://127.0.0.1:{port}/k", timeout=20) as answer:
                        assert json.loads(logged) == ["/k", json.load(answer)]
        finally:
            service.kill()


@pytest.mark.real
def test_documented_test_finds_lost_writes(
    pytester: pytest.Pytester,
) -> None:
    test = example("test_kv.py").replace("time_limit=5", "time_limit=2")
    pytester.path.joinpath("kv.py").write_text(example("kv.py"))
    pytester.path.joinpath("lossy.py").write_text(lossy())
    pytester.path.joinpath("test_kv.py").write_text(test)
    until_lost = test.replace("time_limit=2", "time_limit=120, fault_interval=1, stop_on_violation=True")
    pytester.path.joinpath("test_lossy.py").write_text(until_lost.replace("kv.py", "lossy.py"))
    result = pytester.runpytest_inprocess(*OURS, "--chaos", "--chaos-seed", "3", "-v")
    result.assert_outcomes(passed=1, failed=1)
    result.stdout.fnmatch_lines(
        ["test_kv.py::* PASSED*", "test_lossy.py::* FAILED*", "*was lost after n1 was killed at*"]
    )
    kept = list((pytester.path / "runs/pytest").rglob("report.html"))
    assert len(kept) == 1
    assert "<h2>Counterexamples" in kept[0].read_text()
    assert running(str(kept[0].parent)) == ""


@pytest.mark.real
def test_lost_writes_answered_by_404(pytester: pytest.Pytester) -> None:
    """With the client of the manual, and with one that reports missing keys as `Refused`."""
    found = f"{8 * ' '}self.answer(values.get(self.path))\n"
    missing = f"{8 * ' '}if self.path not in values:\n{12 * ' '}return self.send_error(404)\n"
    assert found in lossy()
    pytester.path.joinpath("kv.py").write_text(example("kv.py").replace(found, missing + found))
    pytester.path.joinpath("lossy.py").write_text(lossy().replace(found, missing + found))
    pytester.makepyfile(
        test_it=example("test_kv.py").partition("def test_")[0]
        + """
import pytest
from urllib.error import HTTPError
from stormcellar.harness.api.plugin import Refused

def refusing(node, key):
    try:
        return read(node, key)
    except HTTPError as error:
        if error.code == 404:
            raise Refused()
        raise

def elsewhere(node, key):
    return read(node, f"v1/{key}")

@pytest.mark.parametrize(
    "service, reads, status",
    [("kv.py", read, "valid"), ("lossy.py", read, "invalid"), ("lossy.py", refusing, "invalid"),
     ("kv.py", elsewhere, "failed")],
)
def test_it(chaos_cluster, chaos_run, service, reads, status):
    cluster = chaos_cluster([sys.executable, service, "{port}", "{data}/log"], nodes=1)
    # A wrong address only shows in a read that no fault separates from its write.
    options = {"faults": ["kill"], "time_limit_s": 1.5}
    if reads is elsewhere:
        options |= {"faults": [], "min_operations": 75}
    if status == "invalid":
        options |= {"stop_on_violation": True, "time_limit_s": 120, "fault_interval_s": 0.75}
    run = chaos_run(cluster, {"read": reads, "write": write}, model="register", rate=50, **options)
    assert run.status == status, run.text
"""
    )
    pytester.runpytest_inprocess(*OURS, "--chaos", "--chaos-seed", "3").assert_outcomes(passed=4)


QUICK = """
import os, sys
from test_kv import read, write

def test_quick(chaos_cluster, chaos_run):
    cluster = chaos_cluster([sys.executable, "kv.py", "{port}", "{data}/log"], nodes=1)
    run = chaos_run(cluster, {"read": read, "write": write}, model="register", faults=["kill"],
                    time_limit_s=1, rate=50)
    with open("summary", "w") as file:
        file.write(f"{run.status}: {run.summary}")

def test_plain():
    pass
"""


@pytest.mark.real
@pytest.mark.parametrize("options", [("-q",), (), ("-v",)])
def test_passing_run_has_one_line(pytester: pytest.Pytester, options: tuple[str, ...]) -> None:
    write_quick_test(pytester)
    result = pytester.runpytest_inprocess(*OURS, "--chaos", *options, "test_it.py")
    result.assert_outcomes(passed=2)
    assert_one_line(pytester, result)


def write_quick_test(pytester: pytest.Pytester) -> None:
    pytester.path.joinpath("kv.py").write_text(example("kv.py"))
    pytester.path.joinpath("test_kv.py").write_text(example("test_kv.py").partition("def test_")[0])
    pytester.makepyfile(test_it=QUICK)


def assert_one_line(pytester: pytest.Pytester, result: pytest.RunResult) -> None:
    summary = (pytester.path / "summary").read_text()
    assert re.fullmatch(
        r"\w+: [\d,]+ of [\d,]+ operations succeeded; kill took effect (\d+) of \1 times", summary
    )
    told = [line for line in result.outlines if "operations succeeded" in line]
    assert [line for line in told if "test_wrong" not in line] == [f"test_it.py::test_quick  {summary}"]


WRONG = """
import sys

def test_wrong(chaos_cluster, chaos_run):
    cluster = chaos_cluster([sys.executable, "kv.py", "{port}", "{data}/log"], nodes=1)
    functions = {"read": lambda node, key: 0, "write": lambda node, key, value: None}
    short = {"faults": [], "time_limit_s": 0.1, "min_operations": 20}
    assert chaos_run(cluster, functions, model="register", **short).valid
"""


def widths(result: pytest.RunResult) -> list[int]:
    """Of the framed counterexamples."""
    return [len(line) for line in result.outlines if line.startswith("╭─ Counterexample")]


@pytest.mark.real
@pytest.mark.parametrize("columns", [80, 160])
def test_counterexample_fits_terminal(
    pytester: pytest.Pytester, columns: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    pytester.path.joinpath("kv.py").write_text(example("kv.py"))
    pytester.makepyfile(test_wrong=WRONG)
    monkeypatch.setenv("COLUMNS", str(columns))
    result = pytester.runpytest_inprocess(*OURS, "--chaos")
    result.assert_outcomes(failed=1)
    assert widths(result) == [columns]


@pytest.mark.real
def test_output_of_runs_in_xdist_worker(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    write_quick_test(pytester)
    pytester.makepyfile(test_wrong=WRONG)
    monkeypatch.setenv("COLUMNS", "160")
    one_worker = ("-p", "xdist.plugin", "-n", "1")
    result = pytester.runpytest_inprocess(*OURS, *one_worker, "--chaos", "test_it.py", "test_wrong.py")
    result.assert_outcomes(passed=2, failed=1)
    assert_one_line(pytester, result)
    assert widths(result) == [160]


FORWARDER = '''
import json, os, sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import Request, urlopen

name, port, leader, way = sys.argv[1:]
values = {}


class Handler(BaseHTTPRequestHandler):
    """The other nodes forward requests to n1, except reads if they are "hasty"."""

    def do_GET(self):
        mine = name == "n1" or way == "hasty"
        self.answer(values.get(self.path) if mine else self.asked(None))

    def do_PUT(self):
        value = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if name != "n1":
            self.asked(value)
        values[self.path] = value
        self.answer("done")

    def asked(self, value):
        body, method = (None, "GET") if value is None else (json.dumps(value).encode(), "PUT")
        with urlopen(Request(f"http://{leader}{self.path}", body, method=method), timeout=0.5) as answer:
            return json.load(answer)

    def answer(self, value):
        body = json.dumps(value).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *words):
        pass


ThreadingHTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()
'''


@pytest.mark.real
def test_partition_reveals_stale_reads(
    pytester: pytest.Pytester,
) -> None:
    pytester.path.joinpath("forwarder.py").write_text(FORWARDER)
    clients = example("test_kv.py").partition("def test_")[0]
    pytester.path.joinpath("test_it.py").write_text(
        clients
        + """
import pytest

@pytest.mark.parametrize("way, status", [("careful", "valid"), ("hasty", "invalid")])
def test_it(chaos_cluster, chaos_run, way, status):
    service = chaos_cluster([sys.executable, "forwarder.py", "{name}", "{port}", "{n1}", way])
    run = chaos_run(service, {"read": read, "write": write}, model="register",
                    faults=["partition:halves"], time_limit_s=2, rate=50)
    assert run.status == status, run.text
    assert run.ledger[0].observed
    assert run.counts("read")["ok"] > 10
"""
    )
    result = pytester.runpytest_inprocess(*OURS, "--chaos", "--chaos-seed", "5")
    result.assert_outcomes(passed=2)
    assert not (pytester.path / "runs").exists()


@pytest.mark.real
@pytest.mark.needs("linux")
def test_nodes_exit_with_killed_pytest(pytester: pytest.Pytester) -> None:
    pytester.path.joinpath("kv.py").write_text(example("kv.py"))
    pytester.makepyfile(
        test_it="""
import os, signal, sys, pathlib, time

def read(node, key, *value):
    pathlib.Path("seen").write_text("yes")
    os.kill(os.getpid(), signal.SIGKILL)

def test_it(chaos_cluster, chaos_run):
    cluster = chaos_cluster([sys.executable, "kv.py", "{port}", "{data}/log"], nodes=2)
    chaos_run(cluster, {"read": read, "write": read}, model="register", faults=[])
"""
    )
    result = pytester.runpytest_subprocess(*OURS, "--chaos")
    assert result.ret == -9
    assert (pytester.path / "seen").exists()
    deadline = time.monotonic() + 10
    while (left := running(f"{pytester.path}.*data/n1/log")) and time.monotonic() < deadline:
        time.sleep(0.05)
    assert left == ""


@pytest.mark.real
def test_ctrl_c_keeps_history_of_test(pytester: pytest.Pytester) -> None:
    pytester.path.joinpath("kv.py").write_text(example("kv.py"))
    pytester.makepyfile(
        test_it="""
import os, signal, sys, threading
from test_kv import read, write

only_once = threading.Lock()

def interrupting(node, key):
    if only_once.acquire(blocking=False):  # a second Ctrl-C would end the process at once
        os.kill(os.getpid(), signal.SIGINT)
    return read(node, key)

def test_it(chaos_cluster, chaos_run):
    cluster = chaos_cluster([sys.executable, "kv.py", "{port}", "{data}/log"], nodes=2)
    chaos_run(cluster, {"read": interrupting, "write": write}, model="register", time_limit_s=300)

def test_more():
    open("more", "w").close()
"""
    )
    pytester.path.joinpath("test_kv.py").write_text(example("test_kv.py").partition("def test_")[0])
    result = pytester.runpytest_subprocess(*OURS, "--chaos", "test_it.py")
    assert result.ret == pytest.ExitCode.INTERRUPTED
    assert not (pytester.path / "more").exists()
    (kept,) = (pytester.path / "runs/pytest/test-it").iterdir()
    assert {"history.jsonl", "results.json", "report.html"} <= {each.name for each in kept.iterdir()}
    assert running(f"{pytester.path}.*data/n1/log") == ""


@pytest.mark.real
def test_report_of_run_in_fixture(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
import pytest, sys

@pytest.fixture
def it(chaos_cluster, chaos_run):
    cluster = chaos_cluster([sys.executable, "-c", "raise SystemExit('no license')"], nodes=1)
    run = chaos_run(cluster, {"read": print, "write": print}, model="register", time_limit_s=1)
    assert run.valid

def test_it(it):
    pass
"""
    )
    result = pytester.runpytest_inprocess(*OURS, "--chaos")
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines(["*- chaos run: failed -*"])


IDS = """
import os, socket, sys, time

path = sys.argv[2]
given = int(open(path).read()) if os.path.exists(path) else 0
with socket.create_server(("127.0.0.1", int(sys.argv[1]))) as listening:
    while True:
        asking, _ = listening.accept()
        with asking:
            given += 1
            with open(path + ".new", "w") as file:
                file.write(str(given))
            os.replace(path + ".new", path)
            try:
                asking.sendall(b"%d" % given)
            except OSError:
                pass
"""
CLIENT = """
import socket

def new_id(node):
    with socket.create_connection((node.host, node.port), timeout=1) as asked:
        return int(asked.recv(100))
"""


@pytest.mark.real
def test_service_without_keys_uses_checker(pytester: pytest.Pytester) -> None:
    """The forgetful service is slow to give its first id, as on a busy machine."""
    slow_start = "        if not os.path.exists(path):\n            time.sleep(1.5)\n        with asking:\n"
    forgetful = IDS.replace("os.path.exists(path)", "False").replace("        with asking:\n", slow_start)
    for name, text in (("ids", IDS), ("forgetful", forgetful), ("my_client", CLIENT)):
        pytester.path.joinpath(f"{name}.py").write_text(text)
    test = example("test_ids.py").replace("time_limit=5", "time_limit=2")
    pytester.path.joinpath("test_ids.py").write_text(test)
    pytester.path.joinpath("test_forgetful.py").write_text(test.replace("ids.py", "forgetful.py"))
    result = pytester.runpytest_inprocess(*OURS, "--chaos", "--chaos-seed", "3")
    result.assert_outcomes(passed=1, failed=1)
    result.stdout.fnmatch_lines(["*invalid: unique-ids: *"])


@pytest.mark.slow
@pytest.mark.real
def test_partition_of_silent_nodes_is_vacuous(pytester: pytest.Pytester) -> None:
    pytester.path.joinpath("ids.py").write_text(IDS)
    pytester.path.joinpath("my_client.py").write_text(CLIENT)
    pytester.makepyfile(
        """
import sys
from stormcellar.checkers.history import Op
from stormcellar.checkers.unique_ids import UniqueIds
from stormcellar.harness.core.generators import numbered
from my_client import new_id

def test_it(chaos_cluster, chaos_run):
    cluster = chaos_cluster([sys.executable, "ids.py", "{port}", "{data}/next"], nodes=2)
    functions = {"generate": lambda node, key: f"{node.name}-{new_id(node)}"}
    asking = numbered(lambda number: Op(f="generate"))
    run = chaos_run(cluster, functions, generator=asking, checkers=[UniqueIds()], faults=["partition:halves"],
                    time_limit_s=1.5, rate=10)
    assert run.status == "vacuous", run
    assert "partition" in run.verdict.summary
    assert not run.valid
"""
    )
    pytester.runpytest_inprocess(*OURS, "--chaos").assert_outcomes(passed=1)


ONCE = """
import pathlib, socket, sys
if pathlib.Path("begun").exists():
    sys.exit("the log ends in zeros")
pathlib.Path("begun").touch()
with socket.create_server(("127.0.0.1", int(sys.argv[1]))) as server:
    server.settimeout(float(sys.argv[2]))
    while True:
        server.accept()[0].close()
"""


@pytest.mark.real
@pytest.mark.parametrize(("fault", "ends_s", "status"), [("kill", 99, "invalid"), ("pause", 1, "failed")])
def test_service_that_starts_only_once(
    pytester: pytest.Pytester, fault: str, ends_s: int, status: str
) -> None:
    """It fails the run if it ends by itself, and not after a fault."""
    program = pytester.makepyfile(once=ONCE)
    pytester.makepyfile(
        f"""
        import sys
        def test_a(chaos_cluster, chaos_run):
            cluster = chaos_cluster([sys.executable, "{program}", "{{port}}", "{ends_s}"], nodes=1)
            calls = {{"read": lambda node, key: None, "write": lambda node, key, value: None}}
            run = chaos_run(cluster, calls, model="register", time_limit_s=4, faults=["{fault}"])
            assert run.status == "{status}"
            reasons = [part.summary for part in run.verdict.parts if "stayed_down" in part.details]
            assert ["the log ends in zeros" in each for each in reasons] == [True] * (run.failures == ())
        """
    )
    pytester.runpytest_inprocess(*OURS, "--chaos", "--chaos-seed", "7").assert_outcomes(passed=1)


@pytest.mark.real
@pytest.mark.needs("redis-server")
def test_only_link_to_database_is_cut(pytester: pytest.Pytester) -> None:
    """The service acknowledges writes before its database has them. The first run lasts until a client has
    noticed that, which may be before the second fault. The other run lasts until both have taken effect, and
    its client hides the losses, because otherwise its verdict would depend on luck."""
    pytester.makepyfile(
        app=Path(caching_service.__file__).read_text(),
        test_link="""
        import sys
        from app import ShopClient

        def read(node, key):
            return ShopClient(None, node, ()).read(key)

        def write(node, key, value):
            ShopClient(None, node, ()).write(key, value)

        written = {}

        def read_own_copy(node, key):
            read(node, key)
            return written.get(key)

        def write_own_copy(node, key, value):
            written[key] = value
            write(node, key, value)

        def test_link(chaos_cluster, chaos_run):
            app = [sys.executable, "app.py", "{port}", "{db}"]
            db = ["redis-server", "--port", "{port}", "--dir", "{data}", "--save", ""]
            shop = chaos_cluster({"app": app, "db": db}, clients=["app"])
            link = {"model": "register", "faults": ["partition:halves", "packets:loss=0.3@app"]}
            clients = {"read": read, "write": write}
            until_noticed = {"stop_on_violation": True, "time_limit_s": 150, "fault_interval_s": 2}
            run = chaos_run(shop, clients, **link, **until_noticed, rate=50)
            assert run.status == "invalid", run.text
            assert {op.node for op in run.history if op.f == "read"} == {"app"}
            forgiving = {"read": read_own_copy, "write": write_own_copy}
            run = chaos_run(shop, forgiving, **link, time_limit_s=4, rate=50)
            assert run.status == "valid", run.text
            assert {entry.fault for entry in run.ledger if entry.observed} == {"partition", "packets"}
        """,
    )
    pytester.runpytest_inprocess(*OURS, "--chaos", "--chaos-seed", "3").assert_outcomes(passed=1)
