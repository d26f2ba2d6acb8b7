"""Real nodes on directories on which they should not run."""

import json
import re
import shutil
import signal
import time

import pytest
from msgspec.structs import replace

from stormcellar.store.config import BucketConfig, Timing, load, to_toml
from stormcellar.store.net.address import parse_address
from tests.support.nodes import kv, real_nodes

pytestmark = pytest.mark.real


def ask(node, *words):
    return kv(*words, "--node", node.address, "--cluster", "demo")


def status_when(node, condition):
    deadline = time.monotonic() + 60
    while not condition(status := json.loads(ask(node, "status", "--json").stdout)):
        assert time.monotonic() < deadline, status
    return status


def reconfigure(node, **keys):
    node.config.write_text(to_toml(replace(load(node.config), **keys)))


def test_tried_machine_is_refused(tmp_path):
    (tmp_path / "trial").mkdir()
    with real_nodes(tmp_path, 1) as (owner,), real_nodes(tmp_path / "trial", 1) as (tried,):
        assert ask(owner, "put", "order", "paid").returncode == 0
        tried.end(signal.SIGKILL)
        reconfigure(tried, name="n2", data=tmp_path / "n2", peers={}, replication=1)
        tried.start()
        assert ask(tried, "found").returncode == 0
        assert ask(tried, "put", "order", "trial").returncode == 0
        tried.end(signal.SIGKILL)
        alone, seeds = tried.config.read_text(), (parse_address(owner.address),)
        reconfigure(tried, join=True, seeds=seeds, replication=3)
        stopped = kv("node", "--config", str(tried.config))
        assert (stopped.returncode, "move the directory away" in stopped.stderr) == (1, True)

        tried.config.write_text(alone)
        tried.start()
        assert ask(tried, "bucket", "visits", "--n", "1").returncode == 0
        joined = ask(owner, "join", tried.address)
        assert (joined.returncode != 0, "different clusters" in joined.stderr) == (True, True)
        assert f"# n2 at {tried.address} is refused" in ask(owner, "status", "--all").stdout
        assert [ask(node, "get", "order").stdout.strip() for node in (owner, tried)] == ["paid", "trial"]


def test_late_edit_is_reported(tmp_path):
    with real_nodes(tmp_path, 2, replication=1) as (witness, node):
        assert ask(witness, "bucket", "added").returncode == 0
        status_when(node, lambda status: status["cluster_id"])
        node.end(signal.SIGKILL)
        node.start()
        assert "setting-ignored" not in node.log.read_text()

        node.end(signal.SIGKILL)
        reconfigure(node, replication=2, vnodes=7, buckets={"visits": BucketConfig()})
        node.start()
        assert re.findall(r"setting-ignored key=(\S+)", node.log.read_text()) == [
            "replication",
            "vnodes",
            "buckets.visits",
        ]


def test_older_copy_does_not_serve(tmp_path):
    with real_nodes(tmp_path, 2, replication=2, timing=Timing(probe_ms=100)) as (witness, node):
        status_when(node, lambda status: status["cluster_id"])
        node.end(signal.SIGKILL)
        shutil.copytree(tmp_path / "n2", tmp_path / "snapshot")
        node.start()
        for value in ("ann", "bob", "cat"):
            assert ask(witness, "put", "owner", value).returncode == 0
        node.end(signal.SIGKILL)
        reconfigure(node, data=tmp_path / "snapshot")
        node.start()
        status_when(node, lambda status: status["standing"] == "rolled-back")
        assert "older copy" in ask(node, "get", "owner").stderr
        assert "older copy" in ask(witness, "join", node.address).stderr
