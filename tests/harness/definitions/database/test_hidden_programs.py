"""A lab's hosts must not silently start another release than the one in the user's PATH."""

import os

import pytest

from stormcellar import Database
from stormcellar.harness.definitions.database import hidden_programs
from stormcellar.harness.definitions.database.hidden_programs import why_hidden
from tests.support.command import call_harness
from tests.support.ledger import LedgerClient


class Shop(Database):
    client, port = LedgerClient, 7422

    def __init__(self, command="shopd --port 7422"):
        self.command = command

    def commands(self, node, nodes):
        return {"server": self.command}


@pytest.fixture
def hidden(tmp_path, monkeypatch):
    """`srv/shopd` comes first in the PATH, and `links/linked` leads to it."""
    for folder in ("srv", "links"):
        (tmp_path / folder).mkdir()
        monkeypatch.setenv("PATH", str(tmp_path / folder), prepend=os.pathsep)
    program = tmp_path / "srv/shopd"
    program.touch(0o755)
    (tmp_path / "links/linked").symlink_to(program)
    monkeypatch.setattr(hidden_programs, "OWN_FOLDERS", (str(tmp_path / "srv"),))
    return program


@pytest.mark.parametrize(
    ("command", "is_hidden"),
    [
        ("shopd --port 1", True),
        (["linked"], True),
        (("sh", "-c", "cd /tmp && exec shopd"), True),
        ('sh -ec "exec shopd --port 1"', True),
        ("env A=1 nice shopd", True),
        ("/opt/shop/shopd --name=shop", False),
    ],
)
def test_program_of_command_is_found(hidden, command, is_hidden):
    assert bool(why_hidden(Shop(command), ["n1"])) == is_hidden


def test_declared_program_is_found(hidden):
    shop = Shop("sleep 1")
    shop.programs = ("shopd",)
    assert str(hidden) in why_hidden(shop, ["n1"])


@pytest.mark.real
def test_doctor_warns_on_other_clusters(hidden, tmp_path):
    """A search may choose `netns`, although single runs of the system are local."""
    done = call_harness(tmp_path, "doctor", "--system", f"{__name__}:Shop", "--cluster", "local", "--json")
    assert "cannot see" in done.stdout
    assert done.returncode == 0


@pytest.mark.real
@pytest.mark.needs("root", "sshd")
def test_run_on_netns_is_refused(hidden, tmp_path):
    options = ("--system", f"{__name__}:Shop", "--workload", "set", "--cluster", "netns", "--faults", "none")
    done = call_harness(tmp_path, "run", *options)
    assert done.returncode == 255
    assert "cannot see" in " ".join((done.stdout + done.stderr).split())
