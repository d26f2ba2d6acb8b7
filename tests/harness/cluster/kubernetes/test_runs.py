"""Whole runs on real pods, with the faults that need no privileges, and the guards before them."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.command import LIMIT_S, environment, eventually
from tests.support.kubernetes import CONTEXT, NEEDS, Installed, Lab, install_patroni, install_sentinel
from tests.support.kubernetes.counters import (
    SYSTEM,
    create,
    install_counters,
    pod_spec,
    probed,
    remove_counters,
)
from tests.support.kubernetes.databases import PASSWORD

pytestmark = [NEEDS, pytest.mark.real]
ROOT = Path(__file__).parents[4]
Install = Callable[..., Installed]


@pytest.fixture
def install(kubernetes_lab: Lab) -> Iterator[Install]:
    installed: list[Installed] = []

    def add(installer: Install = install_counters, **arguments: Any) -> Installed:
        installed.append(installer(kubernetes_lab, **arguments))
        return installed[-1]

    yield add
    for each in installed:
        remove_counters(each)


def harness(place: Installed, cwd: Path, command: str, *words: str, **variables: str):
    options = [*place.options, "--relay-image", place.lab.load("python")]
    system = [] if place.url else ["--system", SYSTEM]
    variables |= {"PYTHONPATH": str(ROOT), "NAMESPACE": place.namespace, "COLUMNS": "400"}
    return place.lab.harness(cwd, command, *options, *system, *words, timeout_s=3 * LIMIT_S, **variables)


def once(situation: str) -> list[str]:
    return ["--situation", situation, "--time-limit", "0.01"]


def names(place: Installed, field: str = "name") -> list[str]:
    fields = f"--output=jsonpath={{.items[*].metadata.{field}}}"
    return place.kubectl("get", "pods", f"--selector=app={place.name}", fields).split()


def stored(cwd: Path) -> str:
    files = [path for path in (cwd / "runs").rglob("*") if path.is_file()]
    return "".join([path.read_text(errors="replace") for path in files])


def test_successors_with_other_names(install: Install, tmp_path: Path) -> None:
    counters = install()
    first = names(counters)[0]
    situation = ", then ".join([f"pod:{kind}@{first} briefly" for kind in ("delete", "evict", "force")])
    done = harness(counters, tmp_path, "run", *once(situation), "--service", "counters")
    assert done.returncode == 0, done.stdout + done.stderr
    log = (tmp_path / f"runs/latest/nodes/{first}.log").read_text()
    (last,) = set(names(counters)) - set(
        json.loads((tmp_path / "runs/latest/plan.json").read_text())["nodes"]
    )
    assert (log.count("==> server"), log.count("greetings")) == (4, 3)
    assert f"farewell from {first}" in log
    assert f"greetings from {last}" in log
    assert "no fault had asked" not in done.stdout
    assert counters.namespace not in stored(tmp_path) + done.stdout
    for words in (["run", "--plan", "runs/latest"], ["replay", "runs/latest"]):
        again = counters.lab.harness(tmp_path, *words, PYTHONPATH=str(ROOT))
        assert (again.returncode, "context" in again.stderr) == (254, True), again.stdout + again.stderr


def test_rollout_by_own_command(install: Install, tmp_path: Path) -> None:
    counters = install()
    before = names(counters)
    refused = harness(counters, tmp_path, "run", *once("pod:rollout"))
    assert (refused.returncode, "--pod-command rollout=" in refused.stderr) == (254, True)
    command = (
        "rollout=kubectl --context {context} --namespace {namespace} rollout restart deployment/counters"
    )
    done = harness(counters, tmp_path, "run", *once("pod:rollout"), "--pod-command", command)
    assert done.returncode == 0, done.stdout + done.stderr
    assert set(before).isdisjoint(names(counters))
    events = map(json.loads, (tmp_path / "runs/latest/history.jsonl").read_text().splitlines())
    values = [event["value"] for event in events if event["f"] in ("pod-rollout", "pod-end")]
    turns = {node: turn for value in values for node, turn in (value or {}).get("turns", {}).items()}
    assert sorted(turns) == sorted(before)
    assert all(stopped_s >= started_s >= 0 for stopped_s, started_s in turns.values())


def test_successor_may_lack_the_label(install: Install, tmp_path: Path) -> None:
    counters = install(kind="StatefulSet")
    counters.kubectl("label", "pod", *names(counters), "drill=yes")
    done = harness(counters, tmp_path, "run", "--pods", "drill=yes", *once("pod:delete@one briefly"))
    assert done.returncode == 0, done.stdout + done.stderr


def test_crash_is_a_violation(kubernetes_lab: Lab, install: Install, tmp_path: Path) -> None:
    """A restart after a failed probe is none."""
    counters = install(containers=probed(kubernetes_lab))
    done = harness(counters, tmp_path, "run", *once("sicken:one"))
    assert (done.returncode, "liveness probe" in done.stdout) == (0, True), done.stdout + done.stderr
    done = harness(counters, tmp_path, "run", *once("segfault:one"))
    assert done.returncode == 1, done.stdout + done.stderr
    assert "SIGSEGV" in done.stdout
    assert "the last words" in done.stdout
    logs = [path.read_text() for path in (tmp_path / "runs/latest/nodes").glob("*.log")]
    (crashed,) = [life for log in logs for life in log.split("==> server") if "the last words" in life]
    assert crashed.endswith("the last words\n")


def test_broken_relay_fails_the_run(install: Install, tmp_path: Path) -> None:
    done = harness(install(), tmp_path, "run", *once("lose-relay:one"))
    assert done.returncode == 255, done.stdout + done.stderr
    assert "says nothing about the database" in done.stdout
    assert "the cluster is whole" in done.stdout  # which only a second relay can find out


def test_drill_respects_the_budget(install: Install, tmp_path: Path) -> None:
    counters = install(kind="StatefulSet")
    before = names(counters, "uid")
    budget = {"maxUnavailable": 0, "selector": {"matchLabels": {"app": "counters"}}}
    create(counters, "policy/v1", "PodDisruptionBudget", "none", spec=budget)
    eventually(lambda: counters.kubectl("get", "pdb", "--output=jsonpath={..observedGeneration}"))
    done = harness(counters, tmp_path, "drill", "--dry-run", "--json")
    assert done.returncode == 0, done.stderr
    drill = json.loads(done.stdout)["drill"]
    assert [each["name"] for each in drill["incidents"]] == ["planned-restart", "rollout"]
    reasons = {each["name"]: each["reason"] for each in drill["left_out"]}
    assert "PodDisruptionBudget" in reasons["eviction"]
    assert "--helper-image" in reasons["isolation"]
    assert "--incidents" in reasons["forced-deletion"]
    done = harness(counters, tmp_path, "drill", "--dry-run", "--json", "--incidents", "forced-deletion")
    assert [each["name"] for each in json.loads(done.stdout)["drill"]["incidents"]] == ["forced-deletion"]
    assert names(counters, "uid") == before


def test_unsafe_targets_are_refused(install: Install, tmp_path: Path) -> None:
    counters = install()

    def refusal(*words: str, place: Installed = counters) -> str:
        done = harness(place, tmp_path, "run", *words)
        assert done.returncode == 254, done.stdout + done.stderr
        return done.stderr

    assert "matches no pod" in refusal("--pods", "app=none")
    counters.kubectl("label", "pod", names(counters)[0], "role=primary")
    assert "also has the pod" in refusal("--pods", "role=primary")
    assert "no such Service" in refusal("--service", "none")
    assert "would leave its data" in refusal("--system", "etcd")
    assert "--helper-image" in refusal("--faults", "kill")
    assert "of its host" in refusal(place=install(hostNetwork=True, containers=[_idle(counters.lab)]))
    create(counters, "v1", "Pod", "bare", spec=pod_spec(counters.lab))
    assert "has no controller" in refusal("--pods", "app!=counters")
    counters.kubectl("label", "pod", "bare", f"stormcellar/tests={counters.namespace}")
    assert "another run" in refusal()
    counters.lab.kubectl("label", "namespace", counters.namespace, "stormcellar/faults-")
    assert "stormcellar/faults=allowed" in refusal()
    assert not (tmp_path / "runs").exists()


def _idle(lab: Lab) -> dict[str, object]:
    return {"name": "idle", "image": lab.load("python"), "command": ["sleep", "1000"]}


def test_printed_role_is_enough(install: Install, tmp_path: Path) -> None:
    counters = install(kind="StatefulSet")
    config = json.loads(counters.lab.kubectl("config", "view", "--raw", "--output=json"))
    for user in config["users"]:
        user["user"]["as"] = "tester"
    (limited := tmp_path / "tester.json").write_text(json.dumps(config))

    def as_tester(*words: str):
        return harness(counters, tmp_path, *words, "--service", "counters", KUBECONFIG=str(limited))

    lacking = as_tester("doctor", "--json")
    assert (lacking.returncode, "create pods/exec" in lacking.stdout) == (255, True), lacking.stderr
    counters.kubectl("create", "--validate=false", "--filename=-", stdin=json.loads(lacking.stdout)["roles"])
    counters.kubectl("create", "rolebinding", "tester", "--role=stormcellar", "--user=tester")
    assert as_tester("doctor").returncode == 0
    missing = as_tester("doctor", "--relay-image", "lab.invalid/missing:1")
    assert (missing.returncode, "lab.invalid/missing:1" in missing.stdout) == (255, True), missing.stdout
    done = as_tester("drill", "--workload", "unique-ids", "--incidents", "eviction,rollout")
    assert done.returncode == 0, done.stdout + done.stderr


def test_pytest_names_the_place(install: Install, tmp_path: Path) -> None:
    redis = install(install_sentinel)
    image = redis.lab.load("python")
    (tmp_path / "test_pods.py").write_text(
        "import pytest\n"
        "from stormcellar.systems.redis import Redis\n"
        "def test_it(chaos_run):\n"
        f"    place = dict(pods='app=redis', relay_image={image!r})\n"
        "    result = chaos_run(Redis, faults='none', time_limit=2, **place)\n"
        "    assert result.valid\n"
        "    assert {op.via for op in result.history if (op.f, op.type) == ('add', 'ok')} == {'redis-0'}\n"
        "    with pytest.raises(pytest.fail.Exception, match='fresh cluster'):\n"
        "        chaos_run(Redis, shrink=True, **place)\n"
    )

    def outcome(*words: str) -> str:
        argv = redis.lab.in_hub(sys.executable, "-m", "pytest", "--chaos", *words)
        done = subprocess.run(argv, cwd=tmp_path, env=environment(), capture_output=True, timeout=LIMIT_S)
        return done.stdout.decode()

    redis.run("redis-0", "redis-cli", "set", "theirs", "1")
    assert "1 skipped" in outcome()
    assert "1 passed" in (
        said := outcome("--chaos-context", CONTEXT, "--chaos-namespace", redis.namespace)
    ), said
    assert redis.run("redis-0", "redis-cli", "keys", "*") == "theirs"


def test_patroni_keeps_no_table(install: Install, tmp_path: Path) -> None:
    patroni = install(install_patroni)
    quiet = ["--faults", "none", "--time-limit", "2"]
    for system in (["--system", "patroni", "--service", "primary"], ["--url", patroni.url]):
        done = harness(patroni, tmp_path, "run", *system, *quiet, STORMCELLAR_SECRET=PASSWORD)
        assert done.returncode == 0, done.stdout + done.stderr
        assert PASSWORD not in done.stdout + stored(tmp_path)
    script = (
        "import psycopg2; cursor = psycopg2.connect(__import__('sys').argv[1]).cursor(); "
        "cursor.execute('SELECT count(*) FROM pg_stat_user_tables'); print(*cursor.fetchone())"
    )
    assert patroni.run("pg-0", "python3", "-c", script, patroni.url) == "0"
    other = install(install_patroni)
    elsewhere = patroni.url.replace("@primary", f"@primary.{other.namespace}")
    done = harness(patroni, tmp_path, "run", "--url", elsewhere, *quiet)
    assert (done.returncode, "on none of the hosts" in done.stdout + done.stderr) == (255, True), done.stdout
