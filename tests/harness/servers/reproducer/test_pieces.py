"""The parts of a finding's folder that need no server."""

import os
import re
import shlex
import subprocess
import tarfile
from pathlib import Path
from random import Random
from unittest.mock import MagicMock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from markdown_it import MarkdownIt

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.sets import SetAtEnd
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.core.records import node_data
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.definitions.database.long_words import spelled_out
from stormcellar.harness.definitions.database.running_database import command_as
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.servers.reproducer import nodes
from stormcellar.harness.servers.reproducer.description import needed_files
from stormcellar.harness.servers.reproducer.expectation import Expectation
from stormcellar.harness.servers.reproducer.markdown import ReportStep, block, code
from stormcellar.harness.servers.reproducer.regression_test import RegressionTest, read_kept, write_kept
from stormcellar.harness.servers.reproducer.replay import ReplayTally
from stormcellar.harness.servers.reproducer.requests import Requests
from stormcellar.harness.servers.reproducer.steps import ReportSteps, client_operations, relevant
from stormcellar.systems import Database, Namespace, Node
from tests.support.seeds import examples, seeds


@settings(max_examples=examples(100))
@given(
    st.lists(st.sampled_from(["`", "```", "\n", "\r", " ", "<b>", "# ", "[a](b)", "\\"]), min_size=1).map(
        "".join
    )
)
def test_text_stays_text(text):
    tokens = MarkdownIt().parse(f"See {code(text)}.\n{block([text])}")
    inline, fence = [token for token in tokens if not token.nesting]
    assert [each.type for each in (*inline.children, fence)] == ["text", "code_inline", "text", "fence"]


@pytest.mark.needs("linux")
@pytest.mark.real
def test_configuration_survives_the_shell(tmp_path, monkeypatch):
    monkeypatch.setattr(nodes, "ROOT", str(tmp_path))
    files = {"etc/a b": "EOF\n$(exit) `x` /srv/a 10.7.0.1 10.7.0.12\n"}
    command = "sh -c 'cat etc/*; echo $WORD'"
    setup = ServerSetup("", {"": command}, {"WORD": "it's"}, files, (), "/srv/a", "10.7.0.1:1", "10.7.0.1:1")
    lines = nodes.ShellNodes(["db-1"], {"db-1": setup}, are_apart=False).functions()
    launch = f'launch() {{ "${{@:2}}" >{tmp_path}/$1.log; }}'
    subprocess.run(["bash", "-ec", "\n".join([*lines, launch, "write_files; run_node db-1"])], check=True)
    assert (
        tmp_path / "db-1.log"
    ).read_text() == f"EOF\n$(exit) `x` {tmp_path}/db-1 127.77.0.1 10.7.0.12\nit's\n"


@pytest.mark.needs("linux")
@pytest.mark.real
def test_script_spells_out_large_values():
    class Echo(Database):
        def request_in_shell(self, method, arguments, node, nodes):
            return shlex.join(["echo", str(len(arguments[1])), arguments[1]])

    command = "it's $x <large_99999> & <large_30><large_1>"
    requests = Requests(Echo(), MagicMock(), MagicMock(by_name={"n1": Node("n1", "127.0.0.1", 1)}))
    line = requests.in_shell("execute", (Namespace("ns1"), command))
    assert len(line) < 200
    runtime = Path(nodes.__file__).with_name("runtime.sh").read_text()
    function = re.search(r"^with_large_values.*?^}", runtime, re.M | re.S)[0]
    whole = spelled_out(command)
    assert (
        subprocess.check_output(["bash", "-c", f"{function}\n{line}"], text=True) == f"{len(whole)} {whole}\n"
    )


def test_description_takes_what_it_needs(tmp_path):
    needed = {
        "app/__init__.py": "",
        "app/db.py": "import json, wire\nfrom . import client\nf'{HERE}/server.py -v', '.env', '../other.py'",
        "app/client.py": "from .db import x; 'conf.in'",
        "app/server.py": "print 1",
        "app/conf.in": "",
        "wire.py": "",
    }
    (tmp_path / "app").mkdir()
    for name, text in {**needed, "app/.env": "", "app/unused.py": "", "other.py": ""}.items():
        (tmp_path / name).write_text(text)
    assert needed_files("app.db", tmp_path) == {tmp_path / name for name in needed}


@pytest.mark.real
def test_data_have_a_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(node_data, "ARCHIVE_MIB_MAX", 1)
    node_data.ask_for_data(tmp_path)
    (tmp_path / "zeros").write_bytes(bytes(2 << 20))
    (tmp_path / "noise").write_bytes(os.urandom(2 << 20))
    for name in ("zeros", "noise", "missing"):
        node_data.pack_here(tmp_path, name, str(tmp_path), name)
    assert {path.name for path in tmp_path.glob("data/*")} == {"zeros.tar.gz", "noise.txt", "missing.txt"}
    with tarfile.open(tmp_path / "data/zeros.tar.gz") as archive:
        assert archive.getmember("zeros").size == 2 << 20


@pytest.mark.parametrize(("repeated", "plays"), [(3, 3), (1, 13), (0, 77)])
def test_rare_findings_play_more_often(repeated, plays):
    assert (
        RegressionTest(cause="", repetitions=3, repeated=repeated, rounds=ServerCase((Plan(),))).plays_needed
        == plays
    )


@pytest.mark.parametrize(
    ("old", "new"), [('"repeated": 0', '"repeated": 4'), ('"own": -1', '"own": 1'), ("}", "")]
)
def test_damaged_test_is_refused(tmp_path, old, new):
    path, kept = tmp_path / "a.plan.json", RegressionTest(cause="lost", rounds=ServerCase((Plan(),)))
    write_kept(path, kept)
    assert read_kept(path) == kept
    path.write_text(path.read_text().replace(old, new))
    with pytest.raises(PlanError):
        read_kept(path)


def test_other_causes_count_apart():
    results = [("invalid", "lost"), ("invalid", "stale"), ("unknown", ""), ("valid", "")]
    trials = [Trial(1, status, cause, "", 1, "", "") for status, cause in results]
    assert (
        ReplayTally("lost", trials).in_words()
        == "it failed in 1 of 4 runs; 1 had another violation; 1 ended as unknown"
    )
    assert ReplayTally("lost", trials[2:]).status == "unknown"


@pytest.mark.parametrize("name", ["redis", "nats", "postgresql"])
def test_bundled_commands_reach_the_shell(name):
    system, node = lookup.create(name), Node("n1", "127.0.0.1", 1, "/n1", "127.0.0.1")
    for start in system.commands(node, [node]).values():
        line = shlex.join(command_as("root", start))
        assert Masking().configuration(line) == line
    for seed in seeds(20):
        for command in system.client(system, node, [node]).script(Random(seed)):
            assert node.host in system.request_in_shell("execute", (Namespace("ns1"), command), node, [node])


@pytest.mark.parametrize(("read_s", "when"), [(4, "At 20.00 s,"), (6, "From 5.00 to 20.00 s, during")])
def test_slow_fault_names_its_beginning(read_s, when):
    restart = {"process": NEMESIS, "type": "info", "f": "restart-rolling"}
    history = [
        Op(process=0, f="read", key="x", time=read_s * 10**9),
        Op(**restart, time=5 * 10**9),
        Op(**restart, time=20 * 10**9),
    ]
    history.sort(key=lambda op: op.time)
    entry = FaultEntry("restart", "restart-rolling", None, intended_s=5.0, applied_s=20.0)
    steps = ReportSteps(Plan(), MagicMock(), MagicMock(), Expectation("", "")).of_round(
        history, [entry], client_operations(history)
    )
    assert steps[-1].text.startswith(when)


def test_steps_keep_the_compaction():
    others = [("add", "other", number) for number in range(50)]
    history = []
    for f, key, value in [("add", "s", 1), *others, ("compact", None, 7), ("read", "s", [])]:
        for kind in ("invoke", "ok"):
            history.append(Op(process=0, type=kind, f=f, key=key, value=value, time=len(history)))
    shown = relevant(client_operations(history), SetAtEnd().check(history))
    assert [each.f for each in shown] == ["add", "compact", "read"]


def test_start_precedes_first_response():
    """The node responds at 3 s, although the harness only sees it serve at 4 s."""
    target = {"nodes": ["n1"]}
    history = [
        Op(0, 1 * 10**9, NEMESIS, "info", "kill", value=target),
        Op(1, 3 * 10**9, 0, "invoke", "read", "x", node="n1"),
        Op(2, 3 * 10**9, 0, "ok", "read", "x", node="n1"),
        Op(3, 4 * 10**9, NEMESIS, "info", "start", value=target),
    ]
    entry = FaultEntry(fault="kill", f="kill", value=target, intended_s=1.0, applied_s=1.0, healed_s=4.0)
    requests = MagicMock(**{"operation.return_value": ReportStep("read", ["read"])})
    writer = ReportSteps(
        Plan(nodes=("n1",)), nodes.ShellNodes(["n1"], {}, are_apart=False), requests, Expectation("", "")
    )
    steps = writer.of_round(history, [entry], client_operations(history))
    assert [step.commands for step in steps[-2:]] == [["start_nodes n1"], ["read"]]
