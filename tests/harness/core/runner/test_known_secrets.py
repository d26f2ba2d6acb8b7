"""Secrets that reach a report or the output without a name beside them."""

import html
import json
import shlex
from types import SimpleNamespace

import pytest

from stormcellar import known_secrets
from stormcellar.checkers.dumps.trees import SHOWN_CHARS_MAX, Difference
from stormcellar.harness.commands.output import print_json
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.masking import Masking, passwords_of, remember_secrets
from stormcellar.harness.core.runner.node_logs import blank_out_secrets
from stormcellar.terminal import Console

SECRET = "Wq7<\"ü'&\\22x"


@pytest.fixture(autouse=True)
def _with_secret(monkeypatch):
    monkeypatch.setattr(known_secrets, "_secrets", set())
    monkeypatch.setattr(known_secrets, "_spellings", [])
    remember_secrets(SimpleNamespace(login={"user": "app", "password": SECRET}), ["password=status"])


@pytest.mark.parametrize("name", ["report.html", "report.md", "results.json", "plan.json"])
def test_only_reports_are_masked(tmp_path, name):
    spellings = [SECRET, repr(SECRET), shlex.quote(SECRET), html.escape(json.dumps(SECRET))]
    write_atomically(tmp_path / name, json.dumps({"status": spellings}).encode())
    written = json.loads((tmp_path / name).read_text())["status"]
    assert {"Wq7" in each for each in written} == {name == "plan.json"}


def test_output_is_masked_before_wrapping(capsys):
    Console(width=5).print(SECRET)
    print_json({"value": SECRET})
    assert capsys.readouterr().out.split() == ["***", '{"value":"***"}']


def test_excerpt_keeps_no_beginning():
    assert "Wq7" not in str(Difference((), "x" * (SHOWN_CHARS_MAX - 6) + SECRET, 1).shown())


def test_plain_word_leaves_the_setup():
    setup = ServerSetup(
        "", {"server": "db >swordfish"}, passwords=passwords_of(SimpleNamespace(password="swordfish"))
    )
    masking = Masking(is_database=True)
    masking.learn_from(setup)
    assert "swordfish" not in str(masking.setup(setup))


def test_name_of_user_is_public():
    assert passwords_of(SimpleNamespace(login={"user": "postgres", "password": "postgres"})) == ()


@pytest.mark.parametrize(
    "spelling",
    [
        SECRET,
        "Wq7%3C%22%C3%BC%27%26%5C22x",
        "Wq7%3c%22%c3%bc%27%26%5c22x",
        "Wq7%3C%22%C3%BC'%26%5C22x",
        r"""Wq7<"ü\'&\\22x""",
        r"""Wq7<"ü''&\22x""",
        r"Wq7<\"\u00fc'&\\22x",
        r"Wq7\u003c\"ü'\u0026\\22x",
    ],
)
def test_logs_keep_no_spelling(tmp_path, spelling):
    run = RunDir(tmp_path)
    run.nodes.mkdir()
    size = (run.nodes / "n1.log").write_bytes(f"a {spelling} b".encode())
    blank_out_secrets(run, "")
    assert (run.nodes / "n1.log").read_text() == f"a {'*' * (size - 4)} b"


@pytest.mark.parametrize("place", [{"units": ("db",)}, {"cluster": "kubernetes"}, {"project": "running"}])
def test_plan_hides_password_of_others(tmp_path, place):
    run = RunDir(tmp_path)
    run.write_plan(Plan(set=("password=hidden",), argv=("harness", "--set", "password=hidden"), **place))
    assert "hidden" not in run.plan.read_text()
