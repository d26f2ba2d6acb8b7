"""Whatever is refused before kubectl is called."""

from __future__ import annotations

import pytest

from stormcellar.harness.cli import main
from stormcellar.harness.cluster.kubernetes.target import read_target

PLACE = "--context lab --namespace shop"


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("drill --cluster kubernetes --pods app=db", "--context is missing"),
        ("run --context lab --pods app=db", "--namespace is missing"),
        ("doctor --cluster kubernetes", "--context is missing"),
        ("run --context= --namespace shop --pods app=db", "--context is missing"),
        ("run --context lab --namespace ../x --pods app=db", "--namespace is '../x'"),
        (f"run {PLACE}", "either --pods SELECTOR"),
        (f"drill {PLACE} --pods app=db --nodes db-0", "either --pods SELECTOR"),
        ("run --cluster local --helper-image helper", "only for --cluster kubernetes"),
        ("run --url redis://db", "only for --cluster kubernetes"),
        ("run --faults pod", "only for --cluster kubernetes"),
        ("drill --incidents rollout", "only for --cluster kubernetes"),
        ("fuzz --cluster kubernetes --system redis", "a search would need a fresh cluster"),
        (f"run {PLACE} --pods app=db --pod-command drain=true", "KIND=COMMAND"),
        (f"run {PLACE} --pods app=db --pod-command rollout=true", "lacks {context}"),
        (f"run {PLACE} --pods app=db --pod-command force={{context}}/{{namespace}}", "lacks {pod}"),
    ],
)
def test_options_are_refused(line, reason, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert main(line.split()) == 254
    assert reason in " ".join(capsys.readouterr().err.split())


@pytest.mark.parametrize("field", ["context", "namespace"])
def test_plan_cannot_name_the_place(field, tmp_path, capsys):
    (plan := tmp_path / "plan.toml").write_text(f'cluster = "kubernetes"\n{field} = "shop"\n')
    assert main(["run", "--plan", str(plan)]) == 254
    assert f"unknown field '{field}'" in capsys.readouterr().err


def test_command_keeps_text_as_words():
    command = "delete=restart --context={context} -n {namespace} '{pod} now'"
    target = read_target({"context": "a; b {pod}", "namespace": "shop", "pod_command": [command]})
    assert target.command("delete", "db-0") == ["restart", "--context=a; b {pod}", "-n", "shop", "db-0 now"]
