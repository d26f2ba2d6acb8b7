"""A description that extends a bundled one of release 0.4.0 or 0.5.0 still works.

offered.txt has the signatures of their methods. A subclass also relies on what their constructors do, and on
how today's code uses its overrides.
"""

import inspect
import re
from random import Random
from unittest.mock import MagicMock

import pytest

from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.definitions.database.behaviours import switch_on
from tests.old_releases.offered.__main__ import LIST
from tests.old_releases.offered.names import resolve
from tests.systems.test_clients import NODES, client_of, database

ATTRIBUTES = {
    "etcd": "client locks progress_ms releases snapshot_count",
    "galera": "for_update snapshot_isolation transactions",
    "maelstrom": "latency topology transactions",
    "mongodb": "database direct given login read transactions write",
    "nats": "survives sync_interval",
    "postgresql": "given isolation login standby_reads transactions",
    "pysyncobj": "journal survives",
    "rabbitmq": "partition_handling queue",
    "redis": "fsync given has_sentinels in_containers master open_ports primary survives wait",
    "s3": "access_key conditional",
    "zookeeper": "snap_count",
}
"""The attributes that each constructor of 0.4.0 set."""

LATER_ATTRIBUTES = {
    "etcd": "commit_batch compaction_batch election_ms",
    "galera": "gcache_kib redo_log_mib suspect_ms",
    "mongodb": "checkpoint_s election_ms",
    "nats": "compression",
    "pysyncobj": "batch_bytes election_ms snapshot_entries",
    "rabbitmq": "segment_entries segment_kib wal_kib",
    "redis": "backlog_kib diskless down_after_ms rewrite_kib",
    "s3": "port",
    "zookeeper": "log_kib tick_ms",
}
"""Those that 0.5.0 added."""


def bundled(name):
    return lookup.find(name).kind


@pytest.mark.parametrize("name", ATTRIBUTES)
def test_constructor_sets_old_attributes(name):
    old = ATTRIBUTES[name].split() + LATER_ATTRIBUTES.get(name, "").split()
    assert set(old) <= set(dir(database(name)))


@pytest.mark.slow
def test_templates_need_no_client():
    """A subclass could call a `script` on the class, if that was a `Templates`."""
    names = re.findall(r"^(\S+)\.script is an instance of Templates$", LIST.read_text(), re.MULTILINE)
    assert len(names) > 10
    for name in names:
        assert resolve(name).script(Random(1)), name


@pytest.mark.parametrize("name", ATTRIBUTES)
def test_old_constructor_gets_no_new_settings(name):
    """The subclass passes on all settings but one, which stands for a setting of a later release."""
    kind = bundled(name)
    parameters = inspect.signature(kind).parameters
    itself = inspect.Parameter("self", inspect.Parameter.POSITIONAL_ONLY)

    class Own(kind):
        def __init__(self, **settings):
            super().__init__(**settings)

    for later in parameters:
        old = [parameter for parameter in parameters.values() if parameter.name != later]
        Own.__init__.__signature__ = inspect.Signature([itself, *old])
        assert lookup.search_settings(Own()).keys() <= {parameter.name for parameter in old}


@pytest.mark.parametrize("name", ATTRIBUTES)
def test_own_constructor_gets_no_settings(name):
    class Own(bundled(name)):
        def __init__(self):
            super().__init__()

    assert not lookup.search_settings(Own())
    assert lookup.search_timeouts(Own()).keys() <= {lookup.OP_TIMEOUT}


@pytest.mark.parametrize(
    ("name", "fault", "target"),
    [
        ("postgresql", "checkpoint", NODES[0]),
        ("postgresql", "vacuum", NODES),
        ("postgresql", "vacuum_full", NODES),
        ("galera", "flush_logs", NODES[0]),
    ],
)
def test_new_fault_uses_own_connect(name, fault, target):
    connection = MagicMock()

    class Own(bundled(name)):
        def connect(self, node):
            return connection

    getattr(Own(), fault)(target)
    assert connection.mock_calls


@pytest.mark.parametrize("behaviours", [[], ["retryable-writes"]])
def test_mongodb_uses_own_pool(behaviours):
    mongo = MagicMock()
    mongo.start_session().in_transaction = False

    class Own(bundled("mongodb")):
        def pool(self, nodes):
            return mongo, "n1"

    client = client_of(Own())
    client.open()
    switch_on(client, behaviours)
    client.write("x", 1)
    mongo["test"].values.update_one.assert_called_once()


def test_s3_uses_own_connect(monkeypatch):
    s3, bucket = MagicMock(), MagicMock()

    class Own(bundled("s3")):
        def connect(self, node):
            return s3

    monkeypatch.setattr("stormcellar.systems.s3.Bucket", bucket)
    client = client_of(Own())
    client.open()
    client.execute("ns1", "CreateBucket {}")
    bucket.assert_called_once_with(s3, "ns1")


def test_pysyncobj_uses_own_ask(monkeypatch):
    class Own(bundled("pysyncobj")):
        def ask(self, node, *words):
            return words

    monkeypatch.setattr("stormcellar.systems.pysyncobj.Connection", MagicMock())
    client = client_of(Own())
    client.open()
    assert client.read("x") == ("read", "x")
    client.close()


def test_pysyncobj_client_with_own_open():
    class Own(bundled("pysyncobj").client):
        def open(self):
            """In 0.4.0, there was nothing to inherit."""

    client = Own(MagicMock(), NODES[0], NODES)
    client.open()
    client.add("x", 1)
    client.close()
    client.database.ask.assert_called_once_with(NODES[0], "add", "x", 1)


@pytest.mark.parametrize(
    ("name", "template", "fields"),
    [
        ("galera", "START", ["data", "create", "peers", "snapshot_isolation"]),
        ("rabbitmq", "CONFIGURATION", ["partition_handling"]),
    ],
)
def test_template_needs_only_old_fields(name, template, fields):
    text = bundled(name).files.__globals__[template]
    assert "own" in text.format(node=NODES[0], **dict.fromkeys(fields, "own"))


def test_mongodb_uses_own_once():
    class Own(bundled("mongodb")):
        def once(self, nodes):
            self.mongo = MagicMock()
            self.mongo.start_session().in_transaction = False

    own = Own()
    own.once(NODES)
    client = client_of(own)
    client.open()
    switch_on(client, ["retryable-writes"])
    client.write("x", 1)
    own.mongo["test"].values.update_one.assert_called_once()


def test_mongodb_keeps_pools_by_address():
    mongodb, node = database("mongodb"), NODES[0]
    mongodb.read_container({}, [])
    mongodb.concerns = {}
    mongodb.connect = lambda hosts, **options: options
    retrying, _ = mongodb.pool([node], retries=True)
    plain, _ = mongodb.pool([node])
    assert mongodb.direct == {(node.host, node.port): plain}
    assert retrying["retryWrites"]
    assert not plain["retryWrites"]


@pytest.mark.parametrize("name", ATTRIBUTES)
def test_subclass_can_assign_any_name(name):
    """A subclass may have used a name for an attribute before it became one of ours."""
    for kind in (bundled(name), database(name).client):
        public = [member for member in dir(kind) if not member.startswith("_")]
        assert not [member for member in public if inspect.isdatadescriptor(getattr(kind, member))]


def test_hidden_behaviour_is_refused():
    client = client_of(database("mongodb"))
    client.causal_reads = 0
    switch_on(client, ["find-and-modify"])
    with pytest.raises(AttributeError, match="causal_reads = False"):
        switch_on(client, ["causal-reads"])
