"""The options of `harness run` that describe a Compose project."""

import argparse
import shlex
from pathlib import Path

import pytest

from stormcellar.harness.cluster.containers.options import ComposeOptions
from stormcellar.harness.commands import run
from stormcellar.harness.core.plan.plan import Plan, PlanError, compose_paths, replay_command
from stormcellar.harness.core.plan.plan_file import read_settings


def plan_of(*words):
    parser = argparse.ArgumentParser()
    run.add_settings(parser)
    return run.plan_of(parser.parse_args(words), words)


def test_repeated_options_add_up():
    line = "--compose a --compose b --profile x --profile y,z --project private --nodes db --system etcd"
    plan = plan_of(*line.split())
    expected = ComposeOptions((Path("a"), Path("b")), ("x", "y", "z"), "private")
    assert ComposeOptions.of_plan(plan) == expected
    assert ComposeOptions.of_plan(plan_of(*shlex.split(replay_command(plan))[2:])) == expected


def test_plan_file_lists_files():
    text = read_settings("plan.toml", {"compose": ["a", "b"]})["compose"]
    assert compose_paths(text) == (Path("a"), Path("b"))


def test_file_name_with_separator(tmp_path):
    (tmp_path / "a:b").touch()
    assert compose_paths(str(tmp_path / "a:b")) == (tmp_path / "a:b",)


@pytest.mark.parametrize("given", [{"profile": ("x",)}, {"project": "private"}, {"skip_override": True}])
def test_options_need_compose(given):
    with pytest.raises(PlanError, match="only for --compose"):
        Plan(**given).validate()


@pytest.fixture
def project(tmp_path, monkeypatch):
    monkeypatch.delenv("COMPOSE_FILE", raising=False)
    monkeypatch.delenv("COMPOSE_PROFILES", raising=False)
    (tmp_path / "sub").mkdir()
    for name in ("compose.yaml", "compose.override.yaml", "test.yaml"):
        (tmp_path / name).touch()
    return tmp_path


def files(project, *names, **options):
    return [file.name for file in ComposeOptions(tuple(project / name for name in names), **options).files()]


@pytest.mark.parametrize("name", ["compose.yaml", ".", "sub"])
def test_override_file_is_added(project, name):
    assert files(project, name) == ["compose.yaml", "compose.override.yaml"]
    assert files(project, name, skip_override=True) == ["compose.yaml"]


@pytest.mark.parametrize("names", [["test.yaml"], ["compose.yaml", "test.yaml"]])
def test_other_files_stand_alone(project, names):
    assert files(project, *names) == names


def test_variables_of_compose(project, monkeypatch):
    text = '\ufeffexport COMPOSE_FILE="compose.yaml:test.yaml" # both\r\nCOMPOSE_PROFILES=a, b\r\n'
    (project / ".env").write_text(text)
    assert files(project, ".") == files(project, "compose.yaml") == ["compose.yaml", "test.yaml"]
    assert ComposeOptions(()).enabled_profiles(project) == ("a", "b")
    assert ComposeOptions((), ("c",)).enabled_profiles(project) == ("c",)
    monkeypatch.setenv("COMPOSE_FILE", "test.yaml")
    assert files(project, ".") == ["test.yaml"]


def test_missing_file_is_named(project):
    with pytest.raises(PlanError, match=r"none\.yaml"):
        files(project, "compose.yaml", "none.yaml")
