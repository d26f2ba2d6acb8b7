"""`--chaos-place`, and the flags that came before it."""

import pytest

from stormcellar import Database
from stormcellar.harness.api.plugin.clusters import MakeCluster
from tests.harness.api.plugin.test_plugin import OURS

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.slow

TESTS = """
import pytest
from stormcellar import Database, Service

class InImage(Database):
    port = 1

class Anywhere(InImage):
    def commands(self, node, nodes):
        return {"db": ["db"]}

COMPOSE = {"compose": "compose.yaml", "nodes": ["a=first+second", "b"]}

def test_it(chaos_cluster):
    def place(system, **options):
        try:
            return chaos_cluster(system, **options).options["cluster"]
        except pytest.fail.Exception as refusal:
            assert "--chaos-place" in str(refusal)
            return "refused"

    app = Service(["app"])
    print("at", place(app), place(Anywhere, **COMPOSE), place(InImage, **COMPOSE), place(app, simulated=True))
"""


@pytest.mark.parametrize(
    ("flags", "places"),
    [
        ("--chaos", "local containers containers sim"),
        ("--chaos-sim", "sim containers containers sim"),
        ("--chaos-place sim", "sim sim refused sim"),
        ("--chaos-sim --chaos-place local", "local local refused refused"),
        ("--chaos-place containers", "refused containers containers refused"),
    ],
)
def test_option_chooses_the_place(pytester, flags, places):
    pytester.makepyfile(TESTS)
    result = pytester.runpytest_inprocess(*OURS, "-s", *flags.split())
    result.assert_outcomes(passed=1)
    result.stdout.fnmatch_lines([f"*at {places}"])


@pytest.mark.parametrize(("given", "nodes"), [(None, ("n1",)), (2, ("n1", "n2"))])
def test_database_chooses_its_nodes(request, given, nodes):
    """Three independent servers would fail as one database."""

    class Single(Database):
        run = {"nodes": 1}  # noqa: RUF012

        def commands(self, node, nodes):
            return {"server": ["true"]}

    assert MakeCluster(request.config)(Single, nodes=given).options["nodes"] == nodes
