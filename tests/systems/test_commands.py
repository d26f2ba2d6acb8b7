"""The commands and dumps of the bundled descriptions."""

import asyncio
import json
import re
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from stormcellar.checkers.dumps.records import Batch
from stormcellar.harness.core.interfaces.commands import Sending
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.definitions.database.commands import send_batch
from stormcellar.harness.definitions.database.long_words import spelled_out
from stormcellar.harness.definitions.database.templates import ContendedRandom
from stormcellar.systems import Node
from stormcellar.systems.clients import etcd_leases
from stormcellar.systems.clients.nats_copies import check_copy
from stormcellar.systems.clients.nats_replicas import META, Pages, have_applied_all, why_given_up
from stormcellar.systems.commands import nats, postgresql, redis
from tests.support.command import call_harness, part, result_of
from tests.support.seeds import seeds

REDIS = pytest.mark.needs("linux", "redis-server", "redis-sentinel", "pip install redis")
POSTGRESQL = pytest.mark.needs("linux", "pg_ctlcluster", "pip install psycopg")
KEYS = [
    *("SET s1 v1 EXAT 4000000000", "MULTI ; RPUSH l1 v1 ; SADD e1 m1 ; EXEC", "HSET h1 m1 v1", "INCR h1"),
    *("ZADD z1 inf m1", "XADD x1 1 m1 v1", "XGROUP CREATE x1 g1 0"),
    *("SET s2 <large_70000>", "MOVE s2 DB1"),
    "FUNCTION LOAD \"#!lua name=LIB0_f1\\nredis.register_function('LIB0_u1', function() end)\"",
]
TABLES = [
    *("CREATE TABLE t1 (k1 serial PRIMARY KEY, v1 int)", "BEGIN; DROP TABLE t9; COMMIT"),
    *("INSERT INTO t1 (v1) VALUES (1), (2)", "CREATE UNLOGGED TABLE t2 AS TABLE t1"),
    *("CREATE DOMAIN o1 AS int CHECK (VALUE > 0)", "CREATE RULE l1 AS ON UPDATE TO t1 DO INSTEAD NOTHING"),
]
CHANGING = """
from stormcellar.systems import fault
from stormcellar.systems.{0} import {1}

class Changing({1}):
    @fault(at_rest=True)
    def {2}(self, nodes, namespaces):
        super().{2}(nodes, namespaces)
        client = self.client(self, nodes[0], nodes)
        client.open()
        client.execute(namespaces[0], {3!r})
"""


@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize(
    "script", [nats.any_script, postgresql.any_script, redis.script], ids=["nats", "postgresql", "redis"]
)
def test_templates_are_filled_completely(script, seed):
    random = ContendedRandom(seed)
    for _ in range(200):
        for command in map(spelled_out, script(random)):
            assert not re.search(r"<\S|\|", re.sub(r" \|\| |<a/>", "", command))
            if command.startswith(("STREAM.", "CONSUMER.")) and "{" in command:
                json.loads(command.split(maxsplit=2)[2])


@pytest.mark.real
@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "restore", "commands", "change", "kind"),
    [
        pytest.param("redis", "dump_and_restore", KEYS, "PERSIST s1", "changed string/*/expiry", marks=REDIS),
        pytest.param(
            "redis", "dump_and_restore", KEYS, "FUNCTION DELETE LIB0_f1", "lost libraries/*", marks=REDIS
        ),
        pytest.param("redis", "dump_and_restore", KEYS, "COPY s1 s1 DB DB1", "gained string/*", marks=REDIS),
        pytest.param(
            "postgresql",
            "backup_and_restore",
            TABLES,
            "DELETE FROM t1",
            "lost tables/*/rows",
            marks=POSTGRESQL,
        ),
    ],
    ids=["redis", "redis-library", "redis-second-database", "postgresql"],
)
def test_only_the_changed_restore_differs(tmp_path, system, restore, commands, change, kind):
    module = "own_" + re.sub(r"\W", "", kind)
    (tmp_path / f"{module}.py").write_text(CHANGING.format(system, system.title(), restore, change))
    (tmp_path / "scripts.json").write_text(json.dumps({"scripts": [{"before": commands}] * 2}))
    options = (
        f"--system {module}:Changing --cluster local --nodes 2 --workload dumps --writers 0 "
        f"--schedule scripts.json --situation {restore.replace('_', '-')} --time-limit 0.01 --json"
    )
    dumps = part(result_of(call_harness(tmp_path, "run", *options.split(), "--fault-interval=0.4")), "dumps")
    assert (dumps["kinds"], dumps["details"]["namespace"]) == ([kind], "ns1")
    coverage = dumps["details"]["coverage"]
    assert (coverage["across_nodes"], coverage["across_fault"], len(coverage["refused"])) == (2, 2, 1)


def test_nats_waits_for_each_group():
    level = {"pindex": 5, "committed": 5, "applied": 5, "leader": "a"}
    streams = {"ns1": {"stream_raft_group": "S", "consumer_raft_groups": [{"raft_group": "C"}]}}
    page = Pages(dict.fromkeys((META, "S", "C"), level), streams, {})
    assert have_applied_all([page] * 3, "ns1", 3)
    assert not have_applied_all([page, page, Pages({META: level}, {}, {})], "ns1", 3)
    for group in page.groups:
        behind = page._replace(groups=page.groups | {group: level | {"applied": 4}})
        assert not have_applied_all([page, page, behind], "ns1", 3)


@pytest.mark.parametrize(
    ("config", "sequences", "data", "complaint"),
    [
        ({"sources": [{"name": "o"}]}, [1, 2, 3], "v", ""),
        ({"sources": [{"name": "o"}]}, [1, 1], "v", "once"),
        ({"mirror": {"name": "o"}}, [1, 4], "v", "skipped message 3"),
        ({"mirror": {"opt_start_seq": 3}}, [3, 4], "v", ""),
        ({"mirror": {"filter_subject": "a4"}}, [4], "v", ""),
        ({}, [4], "v", ""),
        ({}, [4], "w", "other data"),
    ],
)
def test_nats_copy_follows_origin(config, sequences, data, complaint):
    originals = {each: {"subject": f"a{each}", "data": "v"} for each in (1, 3, 4)}
    header = "Nats-Stream-Source: o" if "sources" in config else "Nats-Sequence:"
    copied = {own: {"data": data, "hdrs": f"{header} {each}"} for own, each in enumerate(sequences, 1)}
    if "mirror" in config:
        copied = {each: {"data": data, "hdrs": ""} for each in sequences}
    with pytest.raises(AssertionError, match=complaint) if complaint else nullcontext():
        check_copy(config, copied, originals)


@pytest.mark.parametrize(
    ("renews", "read_s", "is_wrong"), [(True, 0, False), (True, 5, False), (False, 0, True)]
)
def test_etcd_must_honour_renewals(monkeypatch, renews, read_s, is_wrong):
    server = SimpleNamespace(now_s=0.0, expiry_s=etcd_leases.TTL_S)

    def sleep(seconds):
        server.now_s += seconds

    def ask(path, **body):
        if path == "kv/range":
            sleep(read_s)
            return {"kvs": [body]} if server.now_s < server.expiry_s else {}
        if renews:
            server.expiry_s = server.now_s + etcd_leases.TTL_S
        return {"ID": "7", "result": {"TTL": "2"}}

    monkeypatch.setattr(etcd_leases, "time", SimpleNamespace(monotonic=lambda: server.now_s, sleep=sleep))
    with pytest.raises(AssertionError, match="is gone") if is_wrong else nullcontext():
        assert "renewed" in etcd_leases.keep_alive(ask)


def test_nats_minority_may_give_up():
    well, stopped = Pages({}, {}, {}), Pages({}, {}, {"ns1": "why"})
    assert [why_given_up([well, second, stopped], "ns1") for second in (well, stopped)] == ["", "why"]


@pytest.mark.needs("pip install redis")
def test_older_subclass_keeps_its_names():
    kind, node = lookup.find("redis").kind, Node("n1", "127.0.0.1", 1)
    helpers = type("Own", (kind.client,), {"execute": lambda self, *words: None})
    older = type("Mine", (kind,), {"client": helpers})()
    assert "dumps" not in lookup.facts(older)["offers"]
    assert ["sentinel" in each.commands(node, [node]) for each in (older, kind())] == [True, False]

    client = type("Own", (kind.client,), {"execute": lambda self, space, command: None})(older, node, [node])
    client.script, sending = "return 1", Sending(Batch("before"))
    asyncio.run(send_batch(client, "ns1", sending))
    assert {each.outcome for each in sending.executed} == {"ok"}
