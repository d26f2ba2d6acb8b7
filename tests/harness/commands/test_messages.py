"""The messages of the commands for people, as one golden transcript per command."""

from __future__ import annotations

import re
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

import stormcellar.harness.commands.doctor
import stormcellar.systems
from stormcellar.checkers.formats.jsonl import write_jsonl
from stormcellar.harness import cli
from stormcellar.harness.commands import demo as demo_command
from stormcellar.harness.commands.demos.base import Claim, Conditions, Demo, DemoError, Shown
from stormcellar.harness.core.plan.plan import Plan
from tests.harness.one_run.report.comparison.test_runs import recorded, two, valid_verdict
from tests.support.golden import assert_golden
from tests.support.histories import history

GOLDEN = Path(__file__).parent / "golden"
GALLERY = Path(__file__).parents[2] / "support/gallery"
PLANS = {
    "hosts": "root@10.0.0.1",
    "colour": "colour = 1",
    "workload": 'workload = "x"',
    "level": "level = 1",
    "nodes": "nodes = [1, 2]",
    "many-nodes": "nodes = 100",
    "replication": "replication = 2.5",
    "time-limit": "time-limit = 0",
    "op-timeout": 'op-timeout = "soon"',
    "stop": 'stop-on-violation = "yes"',
}
LINES = {
    "analyze": [
        "analyze latest",
        "analyze missing",
        "analyze .",
        "analyze recorded",
        "analyze recorded --expect eventual",
    ],
    "check": [
        "check good",
        "check good stale",
        "check refused",
        "check missing",
        "check hosts",
        "check --model abacus good",
        "check --checker causal --model register good",
        "check good stale --html page.html",
        "check begins-as-1",
        "check begins-as-1 --initial 1",
        "check stale --expect sequential",
        "check good --expect serializable",
        "check good --expect strong",
        "check good --expect si",
        "check lost-update",
        "check lost-update --expect causal",
        "check lost-update --expect sequential",
        "check",
    ],
    "compare": ["compare a b", "compare a a", "compare a c", "compare a"],
    "demo": [
        "demo it --seed 3",
        "demo it --seed 3 --assert",
        "demo broken --seed 3",
        "demo it --seed -1",
        "demo it --cluster ssh",
        "demo it --lab x",
        "demo shop",
        "demo shop-reads",
        "demo systems",
    ],
    "doctor": [
        "doctor --cluster ssh",
        "doctor --cluster ssh --nodes-file missing",
        "doctor --cluster ssh --nodes-file hosts --nodes 3",
        "doctor --cluster ssh --nodes-file hosts --nodes n9",
        "doctor --faults flood",
        "doctor --install",
        "doctor --system market",
    ],
    "heal": ["heal --nodes-file missing", "heal --lab no-such-lab"],
    "lab": ["lab up --hosts 0", "lab up --name ../x", "lab ssh --name no-such-lab n1"],
    "list": ["list", "list faults"],
    "run": [
        "run --expect strong",
        "run --workload set --expect linearizable",
        "run --nodes 3 --faults none --time-limit 1 --seed 1 --quiet",
        "run --nodes 0",
        "run --nodes 100",
        "run --nodes n1,../n2,n3",
        "run --nodes n1,n2,n1",
        "run --replication 0",
        "run --replication 6",
        "run --level strong",
        "run --level r=4,w=1",
        "run --faults partition,",
        "run --faults kill:one,kill,kill:one",
        "run --faults meteor",
        "run --faults partition:diagonal",
        "run --faults packets:loss=30%",
        "run --concurrency 0",
        "run --concurrency 1001",
        "run --time-limit 0",
        "run --time-limit nan",
        "run --time-limit inf",
        "run --rate -1.5",
        "run --op-timeout 0.0001",
        "run --fault-interval 0",
        "run --analysis-limit 1e6",
        "run --seed -1",
        "run --seed 9223372036854775808",
        "run --seed x",
        "run --cluster ssh",
        "run --nodes-file hosts",
        "run --lab lab",
        "run --cluster local --faults clock",
        "run --system shop --faults membership",
        "run --system shop --level strong",
        "run --system shop --set weight=1",
        "run --system shop --set wait=soon",
        "run --system shop --set sync=never",
        "run --system shop",
        "run --system depot",
        "run --system market",
        "run --system no_such_module:Database",
        "run --set wait=1",
        "run --workload kv --level one --stop-on-violation",
        "run --frobnicate",
        "run --time-limit 2x",
        "run --plan missing.toml",
        *(f"run --plan {name}.toml" for name in PLANS),
        "run --plan time-limit.toml --time-limit -1",
    ],
    "serve": ["serve --port 99999", "serve --runs missing"],
}
HISTORIES = {
    "good": "0(w1 0)w1 1(r 1)r1",
    "stale": "0(w1 0)w1 0(w2 0)w2 1(r 1)r1",
    "refused": "0(w1 0xw1 1(r 1)r",
    "begins-as-1": "0(r 0)r1 0(w2 0)w2",
}

LOST_UPDATE = """{"process":"nemesis","f":"partition","value":{"grudge":{"n1":["n2"],"n2":["n1"]}}}
{"process":0,"f":"txn","value":[["r","x",null],["append","x",1]],"node":"n1"}
{"process":1,"f":"txn","value":[["r","x",null],["append","x",2]],"node":"n2"}
{"process":0,"type":"ok","f":"txn","value":[["r","x",null],["append","x",1]]}
{"process":1,"type":"ok","f":"txn","value":[["r","x",null],["append","x",2]]}
{"process":0,"f":"txn","value":[["r","x",null]],"node":"n1"}
{"process":0,"type":"ok","f":"txn","value":[["r","x",[1,2]]]}
"""


def run_demo(conditions: Conditions) -> Shown:
    conditions.tell("1 of 1 ...")
    claims = [Claim("it holds", "7 of 7", True), Claim("it does not", "0 of 7", False)]
    return Shown(["the conclusion"], {"figure": 7}, claims)


def fail_demo(conditions: Conditions) -> Shown:
    raise DemoError("a node did not start")


@pytest.mark.real
@pytest.mark.parametrize("command", LINES)
def test_messages_match_golden_file(
    command: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COLUMNS", "100")
    monkeypatch.delenv("GITHUB_ACTIONS", raising=False)
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    demos = {
        name: Demo(name, "a demo", "Help.", ("sim", "ssh"), run)
        for name, run in (("it", run_demo), ("broken", fail_demo))
    }
    monkeypatch.setattr(demo_command, "DEMOS", demos)
    monkeypatch.setattr(stormcellar.systems, "__path__", [str(GALLERY)])
    two(tmp_path)
    plan = Plan(nodes=("n1",), replication=1, faults=(), seed=1)
    events = [replace(op, key="r0", node="n1") for op in history(HISTORIES["stale"])]
    recorded(tmp_path / "recorded", plan, events, valid_verdict())
    Path("hosts").write_text("root@10.0.0.1\nroot@10.0.0.2\n")
    for name, text in PLANS.items():
        Path(f"{name}.toml").write_text(text)
    for name, text in HISTORIES.items():
        write_jsonl(history(text), Path(name))
    Path("lost-update").write_text(LOST_UPDATE)
    transcript = ""
    for line in LINES[command]:
        try:
            code = cli.main(line.split())
        except SystemExit as refused:
            code = int(str(refused.code))
        out, err = capfd.readouterr()
        assert code != 254 or (out, err.count("\n")) == ("", 1)
        output = "".join(f"{text.rstrip()}\n" for text in (out + err).splitlines())
        transcript += f"$ harness {line}\n{output}[exit code {code}]\n\n"
    transcript = re.sub(r"\d{8}T\d{6}\.\d{3}Z", "TIME", transcript)
    transcript = transcript.replace(sys.executable, "python")
    transcript = re.sub(r"\b[0-9a-f]{64}\b", "DIGEST", transcript)
    assert_golden(GOLDEN / f"{command}.txt", transcript)
