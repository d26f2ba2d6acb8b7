"""`kv restore`, and a cluster that awaits its `kv load`, as an operator uses them."""

import json
import os
import shutil
import signal
from contextlib import closing
from types import SimpleNamespace

import pytest
import trio

from stormcellar.store.__main__ import main
from stormcellar.store.cli import backup
from stormcellar.store.cli.commands import EXIT_BAD_ARGUMENTS
from stormcellar.store.cli.dump_file import entry_line, first_line, last_line
from stormcellar.store.client.errors import NotServed
from stormcellar.store.core.identity.cluster_id import CLUSTER_ID, id_text
from stormcellar.store.core.messages import Found, Note
from stormcellar.store.net.address import Address
from stormcellar.store.persistence.storage import RocksStorage
from tests.support import http_client
from tests.support.nodes import kv, real_nodes
from tests.support.resp import Error, RespClient

OLD_ID = 5


@pytest.fixture
def lab(tmp_path, capsys, monkeypatch):
    """The directories of three stopped nodes, which have run without gossip."""
    monkeypatch.setattr("os.umask", lambda mask: 0)
    assert main(["cluster", "init", str(tmp_path)]) == 0
    for name in ("n1", "n2", "n3"):
        with closing(RocksStorage(tmp_path / name, "demo", name)) as storage:
            storage.commit([(CLUSTER_ID, Note(OLD_ID))])
    capsys.readouterr()
    return tmp_path


def restore(lab, *names, options=()):
    return main(["restore", *[str(lab / f"{name}.toml") for name in names], *options])


def id_of(lab, name):
    with closing(RocksStorage(lab / name, "demo", name)) as storage:
        return id_text(storage.get(CLUSTER_ID).content)


def test_one_id_for_all_machines(lab, capsys):
    assert restore(lab, "n1", "n2", options=["--json"]) == 0
    new = json.loads(capsys.readouterr().out)["cluster_id"]
    for _ in range(2):
        assert restore(lab, "n3", options=["--id", new]) == 0
    assert {id_of(lab, name) for name in ("n1", "n2", "n3")} == {new} != {id_text(OLD_ID)}


@pytest.mark.parametrize("mistake", ["id of the original", "no copy", "in use", "copy of another node"])
def test_mistake_changes_nothing(lab, mistake):
    if mistake in ("no copy", "copy of another node"):
        shutil.rmtree(lab / "n2")
    if mistake == "copy of another node":
        shutil.copytree(lab / "n3", lab / "n2")
    options = ["--id", id_text(OLD_ID)] if mistake == "id of the original" else []
    with closing(RocksStorage(lab / "n3", "demo", "n3")):
        assert (
            restore(lab, "n1", "n3" if mistake == "in use" else "n2", options=options) == EXIT_BAD_ARGUMENTS
        )
    assert id_of(lab, "n1") == id_text(OLD_ID)
    assert (lab / "n2").exists() == (mistake != "no copy")


def owners_in(folder):
    return {(path.stat().st_uid, path.stat().st_gid) for path in (folder, *folder.rglob("*"))}


@pytest.mark.needs("root")
@pytest.mark.parametrize("options", [[], ["--id", id_text(OLD_ID)]], ids=["done", "refused"])
def test_files_keep_their_owner(lab, options):
    for path in (lab / "n1", *(lab / "n1").rglob("*")):
        os.chown(path, 65534, 65533)
    assert restore(lab, "n1", "n2", options=options) == (EXIT_BAD_ARGUMENTS if options else 0)
    assert (owners_in(lab / "n1"), owners_in(lab / "n2")) == ({(65534, 65533)}, {(0, 0)})


def test_another_user_is_refused(lab, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("os.geteuid", lambda: lab.stat().st_uid + 1)
        assert restore(lab, "n1") == EXIT_BAD_ARGUMENTS
    assert id_of(lab, "n1") == id_text(OLD_ID)


async def test_only_operator_ends_the_wait():
    class Forbidding:
        loop = SimpleNamespace(now=trio.current_time)

        async def admin(self, action, timeout_s):
            raise NotServed("forbidden", "only ops may change the cluster")

    waiting = await backup._end_wait(Forbidding(), "complete", is_complete=True, patience_s=30)
    assert waiting.reason.endswith("again as an operator")


def ask(node, *words):
    return kv(*map(str, words), "--node", node.address, "--cluster", "demo", "--timeout", "20s", timeout_s=90)


def status_of(node):
    return json.loads(ask(node, "status", "--json").stdout)


@pytest.mark.real
def test_copy_runs_beside_original(tmp_path):
    for folder in ("original", "copy"):
        (tmp_path / folder).mkdir()
    with (
        real_nodes(tmp_path / "original", 2, replication=2) as originals,
        real_nodes(tmp_path / "copy", 2, replication=2) as copies,
    ):
        assert ask(originals[0], "put", "owner", "ann").returncode == 0
        for node in (*originals, *copies):
            node.end(signal.SIGKILL)
        for name in ("n1", "n2"):
            shutil.rmtree(tmp_path / "copy" / name)
            shutil.copytree(tmp_path / "original" / name, tmp_path / "copy" / name)
        assert kv("restore", *[str(node.config) for node in copies]).returncode == 0
        for node in (*copies, *originals):
            node.start()
        assert ask(copies[0], "cas", "owner", "ann", "bob").returncode == 0
        assert [ask(node, "get", "owner").stdout.strip() for node in (*originals[1:], *copies[1:])] == [
            "ann",
            "bob",
        ]
        assert status_of(copies[0])["cluster_id"] != status_of(originals[0])["cluster_id"]


@pytest.mark.real
def test_ports_refuse_until_loaded(tmp_path):
    lines = [first_line([]), entry_line("owner", "linearizable", Found(0, b"ann"))]
    (tmp_path / "whole").write_bytes(b"".join([*lines, last_line(1)]))
    lines.append(entry_line("\0reserved", "linearizable", Found(0, b"")))
    (tmp_path / "faulty").write_bytes(b"".join([*lines, last_line(2)]))
    free = Address("127.0.0.1", 0)

    def served(node):
        with closing(RespClient(node.ready["redis_port"])) as redis:
            by_redis = not isinstance(redis("GET", "owner"), Error)
        paths = ("/healthz", "/kv/owner", "/watch?prefix=&wait_ms=0")
        by_http = [trio.run(http_client.ask, node.ready["http_port"], "GET", path) for path in paths]
        return {by_redis, ask(node, "dump").returncode == 0, *[reply.status == 200 for reply in by_http]}

    with real_nodes(tmp_path, 1, replication=1, await_load=True, http=free, redis=free) as (node,):
        assert ask(node, "load", tmp_path / "faulty").returncode == 1
        assert ask(node, "load", tmp_path / "whole", "--serve", "never").returncode == 0
        node.end(signal.SIGKILL)
        node.start()
        assert served(node) == {False}
        assert ask(node, "load", tmp_path / "whole").returncode == 0
        assert served(node) == {True}
        assert ask(node, "load", tmp_path / "whole", "--serve", "never").returncode == 1
