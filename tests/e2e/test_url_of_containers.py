"""A drill of a Compose project, from the URL that its application has."""

from __future__ import annotations

import json
import sys

import pytest

from stormcellar.harness.commands.exit_codes import EXIT_FAILED, EXIT_REFUSED
from tests.support import engines
from tests.support.command import doubts, result_of

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.containers, pytest.mark.needs("redis-server")]
REDIS = "redis-server --requirepass Hunter22 --dir /tmp --appendonly yes --appendfsync always"
DRILL = (sys.executable, "-m", "harness", "drill", "--compose", "compose.yaml", "--nodes", "db")
OPTIONS = ("--url", "redis://:Hunter22@db/0", "--incidents", "crash", "--json")


@pytest.fixture(
    params=[pytest.param(name, marks=pytest.mark.needs(*engines.NEEDS[name])) for name in engines.ENGINES]
)
def engine(request):
    with engines.engine(request.param) as made:
        before = made.inventory()
        yield made
        made.remove_all_but(before)


def test_running_project_needs_consent(engine, tmp_path):
    service = {"image": engines.IMAGE, "command": REDIS, "volumes": ["/usr:/usr:ro"]}
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": {"db": service}}))
    engine.run(*engine.compose, "--file", "compose.yaml", "up", "--detach", cwd=tmp_path)
    assert engine.done(*DRILL, *OPTIONS, cwd=tmp_path).returncode == EXIT_REFUSED

    checks = json.loads(engine.done(*DRILL, *OPTIONS, "--dry-run", cwd=tmp_path).stdout)["checks"]
    assert checks[-1] == "db leads, and the URL leads to db."
    doctor = ["doctor" if word == "drill" else word for word in DRILL]
    for url, code in (("redis://:Hunter22@db/0", 0), ("redis://:wrong@db/0", EXIT_FAILED)):
        assert engine.done(*doctor, "--url", url, cwd=tmp_path).returncode == code

    assert doubts(result_of(engine.done(*DRILL, *OPTIONS, "--confirm", "db", cwd=tmp_path))) == {}
    (container,) = engine("ps", "--quiet", "--filter", "label=com.docker.compose.service=db").split()
    assert engine("exec", container, "redis-cli", "-a", "Hunter22", "dbsize").strip() == "0"
