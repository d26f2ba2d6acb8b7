"""Every kind of fault ends by itself, whoever is killed."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.command import environment, eventually
from tests.support.kubernetes import CONTEXT, NEEDS, Installed, Lab, allow_helpers
from tests.support.kubernetes.echoes import agents_of, install_echoes, processes_of, reached

pytestmark = [NEEDS, pytest.mark.real]


def frozen(echoes: Installed) -> list[int]:
    uids = echoes.kubectl("get", "pods", *echoes.pods, "--output=jsonpath={.items[*].metadata.uid}").split()
    return [sum(state in "tT" for state in processes_of(uid).values()) for uid in uids]


def is_whole(echoes: Installed) -> bool:
    """Each pod reaches the API server, and its two peers in both families."""
    return not any(frozen(echoes)) and all(len(reached(echoes, pod)) == 5 for pod in echoes.pods)


def own_pods(echoes: Installed) -> list[str]:
    """Their phases."""
    selection = ["--all-namespaces", f"--selector=stormcellar/tests={echoes.namespace}"]
    return echoes.kubectl("get", "pods", *selection, "--output=jsonpath={.items[*].status.phase}").split()


@pytest.mark.parametrize("victims", ["harness", "helper", "harness and helper"])
def test_pods_are_whole_after_kill(kubernetes_lab: Lab, victims: str, tmp_path: Path) -> None:
    lab, echoes = kubernetes_lab, install_echoes(kubernetes_lab)
    program = [sys.executable, "-m", "tests.support.kubernetes.faults", echoes.namespace, allow_helpers(lab)]
    root = Path(__file__).parents[4]
    with subprocess.Popen(
        lab.in_hub(*program), stdout=subprocess.PIPE, cwd=root, env=environment()
    ) as harness:
        try:
            assert harness.stdout
            assert harness.stdout.readline() == b"struck\n"
            assert frozen(echoes) == [0, 1, 2]
            assert reached(echoes, "echo-0") == set()
            doomed = agents_of(echoes, "helper") if "helper" in victims else []
            doomed += [harness.pid] if "harness" in victims else []
            for number in (signal.SIGSTOP, signal.SIGKILL):  # so that none of them gets the time to react
                for pid in doomed:
                    os.kill(pid, number)
            if victims == "helper":
                assert b"its faults may have ended early" in harness.stdout.readline()
            eventually(lambda: is_whole(echoes), every_s=0.5)
        finally:
            harness.kill()
    eventually(lambda: "Running" not in own_pods(echoes), every_s=0.5)
    assert own_pods(echoes)
    healed = lab.harness(tmp_path, "heal", "--context", CONTEXT, "--namespace", echoes.namespace)
    assert healed.returncode == 0, healed.stdout + healed.stderr
    eventually(lambda: not own_pods(echoes), every_s=0.5)
    echoes.remove()
