"""The commands and dumps of the bundled store, etcd and ZooKeeper."""

import json
import re
import shlex
from base64 import b64encode
from io import BytesIO
from pathlib import Path
from random import Random
from urllib.error import HTTPError

import pytest

from stormcellar.harness.bundled_store.commands import execution
from stormcellar.harness.bundled_store.commands.script import script as store_script
from stormcellar.harness.core.plan.plan import STORE_OFFERS
from stormcellar.harness.definitions.database.long_words import spelled_out
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.systems import Namespace, Refused
from stormcellar.systems.clients.etcd_namespaces import KeyPrefix
from stormcellar.systems.commands import etcd, zookeeper
from tests.support.command import call_harness, part, result_of
from tests.support.seeds import seeds

SPACE = Namespace("ns7")
ZOOKEEPER_JAR = Path("/usr/share/java/zookeeper.jar")


def commands_of(script, seed):
    random = Random(seed)
    return [command for _ in range(200) for command in script(random)]


def encoded(text):
    return b64encode(text.encode()).decode()


@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize(
    "script", [store_script, etcd.script, zookeeper.script], ids=["store", "etcd", "zookeeper"]
)
def test_templates_are_filled_completely(script, seed):
    assert [
        command for command in commands_of(script, seed) if re.search(r"<\S|\|", spelled_out(command))
    ] == []


@pytest.mark.parametrize("seed", seeds(1))
def test_store_knows_each_command(seed):
    names = {shlex.split(command)[0] for command in commands_of(store_script, seed)}
    assert names <= {*execution.OF_KV, *execution.OWN_COMMANDS}


def test_only_real_store_has_commands():
    simulated, real = complete({}, ()), complete({"cluster": "local"}, ())
    assert (simulated.offers, simulated.own_faults, simulated.may_differ) == (STORE_OFFERS, (), {})
    assert (real.offers, real.operations) == ((*STORE_OFFERS, "dumps"), ())
    assert [fault.name for fault in real.own_faults] == ["backup-and-restore"]


@pytest.mark.parametrize("seed", seeds(1))
def test_etcd_keys_stay_in_namespace(seed):
    for command in commands_of(etcd.with_past_reads, seed):
        json.loads(command.partition(" ")[2])
        for key in re.findall(r'"(?:key|range_end|name|role|user)":"([^"]*)"', command):
            assert key == "NS0" or key.startswith(("NS/", "NS-"))


@pytest.mark.parametrize("seed", seeds(1))
def test_etcd_past_reads_are_optional(seed):
    def has_past_read(script):
        return any("kv/txn" in command and '"revision"' in command for command in commands_of(script, seed))

    assert (has_past_read(etcd.script), has_past_read(etcd.with_past_reads)) == (False, True)


def test_etcd_request_is_encoded():
    sent = []

    def ask(path, **asked):
        sent.append((path, asked))
        return {"header": {"revision": "10"}}

    KeyPrefix(ask, SPACE).execute('kv/put {"key":"NS/k1","value":"x*3","lease":"L2","revision":"now-3"}')
    asked = {"key": encoded("ns7/k1"), "value": encoded("xxx"), "lease": "72", "revision": 7}
    assert sent[-1] == ("kv/put", asked)


@pytest.mark.parametrize(
    ("code", "message", "raised"),
    [
        (3, "etcdserver: key not found", Refused),
        (2, "election: no leader", Refused),
        (2, "context canceled", ConnectionError),
        (14, "etcdserver: request timed out", ConnectionError),
    ],
)
def test_etcd_timeout_is_no_refusal(code, message, raised):
    def ask(path, **asked):
        body = json.dumps({"code": code, "message": message}).encode()
        raise HTTPError(path, 500, "", {}, BytesIO(body))

    with pytest.raises(raised, match=message):
        KeyPrefix(ask, SPACE).execute("kv/put {}")


def etcd_with_past(past):
    """A node with one key at version 2. `past` is the key before that, or None after a compaction."""
    entry = {"key": encoded("ns7/k1"), "version": "2", "create_revision": "3", "mod_revision": "5"}

    def ask(path, revision=0, **asked):
        if path.startswith("auth/") or (revision and past is None):
            raise Refused("not found" if path.startswith("auth/") else "it has been compacted")
        return {"kvs": [entry | changes for changes in past] if revision else [entry]}

    return KeyPrefix(ask, SPACE)


def test_etcd_history_is_checked():
    first = {"version": "1", "mod_revision": "3"}
    assert etcd_with_past([first]).dump() == etcd_with_past(None).dump()
    for past in ([], [first | {"create_revision": "2"}], [first | {"version": "2"}]):
        with pytest.raises(AssertionError, match="a past revision is wrong"):
            etcd_with_past(past).dump()


CHANGING = """
from stormcellar.systems import fault
from stormcellar.systems.{0} import {1}

class Changing({1}):
    @fault(at_rest=True)
    def change(self, nodes, namespaces, node_control):
{2}
"""
OF_STORE = """
        self.backup_and_restore(nodes, node_control)
        import subprocess, sys
        at = ["--node", nodes[0].address, "--cluster", "stormcellar", "--timeout", "30"]
        words = ["expire", f"{namespaces[0]}/k1", "never", *at]
        subprocess.run([sys.executable, "-m", "stormcellar.store", *words], check=True)
    may_differ = dict.fromkeys(["*/revision", "*/expires_ms"], "a load changes them")
"""
OF_ETCD = """
        self.backup_and_restore(nodes[0], nodes, node_control)
        import time
        while not self.serves(nodes[0]):
            time.sleep(0.05)
        self.client(self, nodes[0], nodes).execute(namespaces[0], 'auth/role/delete {"role":"NS-r1"}')

    def serves(self, node):
        try:
            return self.healthy(node)
        except OSError:
            return False
"""
OF_ZOOKEEPER = """
        client = self.client(self, nodes[0], nodes)
        client.open()
        client.execute(namespaces[0], "delquota /NS")
        client.close()
"""
STORE_COMMANDS = [
    *("put NS/k1 v1 --ttl 2d", "cas NS/k1 v2 v3", "fill stream/NS/s1 33", "project stream/NS/ NS/model1"),
    *("put siblings/NS/k1 v1", "put siblings/NS/k1 v2", "incr counter/NS/k1", "add set/NS/k1 v1"),
    *("set map/NS/k1 f1=v1", "elect NS/l1 v1 2d keep", "bucket late", "txn write late/NS/k1 x*300"),
]
ETCD_COMMANDS = [
    *('lease/grant {"ID":"L1","TTL":100000}', 'lease/revoke {"ID":"L2"}', 'auth/role/add {"name":"NS-r1"}'),
    *('kv/put {"key":"NS/k1","lease":"L1"}', 'kv/put {"key":"NS/k1","value":"v1","ignore_lease":true}'),
]
ZOOKEEPER_COMMANDS = [
    *("create /NS null", "delete /NS/k1", "create -c /NS/c1 v1", "create -t 31536000000 -s /NS/k1 v1"),
    *("briefly create -e /NS/k2 v1", "multi set /NS v1 ; check -v 1 /NS", "setquota -n 3 /NS", "mntr"),
]


@pytest.mark.real
@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "change", "commands", "path"),
    [
        pytest.param("Store", OF_STORE, STORE_COMMANDS, "days_left", marks=pytest.mark.needs("linux")),
        pytest.param(
            "Etcd",
            OF_ETCD,
            ETCD_COMMANDS,
            "roles",
            marks=pytest.mark.needs("linux", "etcd", "etcdctl"),
        ),
        pytest.param(
            "ZooKeeper",
            OF_ZOOKEEPER,
            ZOOKEEPER_COMMANDS,
            "quota",
            marks=[
                pytest.mark.needs("linux", "java", "pip install kazoo"),
                pytest.mark.skipif(not ZOOKEEPER_JAR.exists(), reason="needs Debian's package zookeeper"),
                pytest.mark.optional,
            ],
        ),
    ],
    ids=["store", "etcd", "zookeeper"],
)
def test_only_the_changed_namespace_differs(tmp_path, system, change, commands, path):
    (tmp_path / f"changing_{system}.py").write_text(CHANGING.format(system.lower(), system, change))
    (tmp_path / "scripts.json").write_text(json.dumps({"scripts": [{"before": commands}] * 2}))
    options = (
        f"--system changing_{system}:Changing --cluster local --nodes 3 --workload dumps --writers 0 "
        "--schedule scripts.json --situation change --time-limit 0.01 --fault-interval 0.4 --json"
    )
    dumps = part(result_of(call_harness(tmp_path, "run", *options.split())), "dumps")
    assert ({path in kind for kind in dumps["kinds"]}, dumps["details"]["namespace"]) == ({True}, "ns1")
    coverage = dumps["details"]["coverage"]
    assert (coverage["across_nodes"], coverage["across_fault"], len(coverage["refused"])) == (2, 2, 1)
