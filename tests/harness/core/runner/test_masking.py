"""Secrets stay out of reports, and ordinary sentences stay as they are."""

import json
import os
import stat
import sys
import tracemalloc
from datetime import UTC, datetime

import pytest

from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness import cli
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.plan.plan import Plan, PlanError, replay_command
from stormcellar.harness.core.records.run_dir import RunDir, create_run_dir
from stormcellar.harness.core.records.servers import RecordedServers, Servers, ServerSample
from stormcellar.harness.core.runner.crash_loops import exits_in
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.core.runner.server_watch import ServerWatch
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.one_run.analysis.node_errors import node_errors
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.report.html import servers
from stormcellar.harness.one_run.report.server_logs import find_logs
from stormcellar.harness.races.diagnosis.masking import Secrets
from stormcellar.harness.search.kept_findings import Entry, KeptFindings


@pytest.mark.parametrize(
    "text",
    [
        "db --api-key hunter2 --port 1",
        "db --secret-key=hunter2",
        "db -auth.token hunter2",
        "<user><password>hunter2</password></user>",
        "sentinel auth-pass main hunter2",
        "default_pass = hunter2",
        "wsrep_sst_auth = backup:hunter2",
        '{"secretKey": "hunter2"}',
        "AWS_SECRET_ACCESS_KEY=hunter2",
        "Authorization: Bearer hunter2",
        "CREATE USER ann IDENTIFIED BY 'hunter2';",
        "ALTER ROLE ann PASSWORD 'hunter2'",
        "db_password: hunter2",
    ],
)
def test_common_spellings(text):
    for mask in (Masking().message, Masking().configuration):
        assert "hunter2" not in mask(text)
        assert mask(mask(text)) == mask(text)


@pytest.mark.parametrize(
    "text",
    [
        'password authentication failed for user "ann"',
        "the fencing token of acquire is not larger",
        "jwt.InvalidToken: expired",
        "assert token == 5",
        "initdb --auth=md5 --password-file /etc/x",
        "second pass: key r1 is missing",
    ],
)
def test_sentences_stay(text):
    assert Masking().message(text) == text


def test_known_secrets_need_no_name():
    masking = Masking(["password=settled", "size=largest"], is_database=True)
    files = {"conf": "token = filed-42\n# the secret: nothing"}
    masking.learn_from(ServerSetup("", {"db": "db --api-key ordered"}, {"DB_PASS": "exported"}, files))
    said = "settled ordered exported filed-42 largest nothing unsettled"
    failed = masking.event(Op(process=0, type="fail", value=said, error=said))
    assert (failed.error, failed.value) == ("*** *** *** *** largest nothing unsettled", said)


def test_masked_setting_is_refused():
    plan = Plan(set=("password=hunter2", "require_password=true", "token=5"))
    assert "--set 'password=***' --set require_password=true --set token=5" in replay_command(plan)
    with pytest.raises(PlanError, match="real value"):
        lookup.create_from("db", lambda password="": None, ["password=***"])


DESCRIPTION = '''
import sys
from stormcellar import Client, Database

SERVER = """
import os, socket, sys
listener = socket.create_server((sys.argv[1], int(sys.argv[2])))
print("panic: no way to", os.environ["BACKUP"], "as", sys.argv[4], flush=True)
while True:
    if listener.accept()[0].recv(1):
        os._exit(2)
"""

class Talking(Client):
    def read(self, key):
        import socket
        socket.create_connection((self.node.host, self.node.port)).send(b"x")
        raise ConnectionError(f"{self.database.password} was refused")

    def write(self, key, value):
        self.read(key)

class Leaky(Database):
    client, port = Talking, 7300
    run = {"nodes": 1, "faults": "none", "time-limit": 1, "recovery-limit": 0, "concurrency": 1, "rate": 5}

    def __init__(self, password: str = ""):
        self.password = password

    def environment(self, node, nodes):
        return {"BACKUP": "postgres://backup:hidden-login@archive/db"}

    def commands(self, node, nodes):
        return {"db": [sys.executable, "-c", SERVER, node.listen, str(node.port), "--api-key", "hidden-key"]}
'''


@pytest.mark.real
@pytest.mark.slow
def test_no_report_has_a_secret(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", "summary.md")
    (tmp_path / "leaky_database.py").write_text(DESCRIPTION)
    options = ["--set", "password=hidden-setting", "--junit", "junit.xml", "--github", "--seed", "1"]
    assert cli.main(["run", "--system", "leaky_database:Leaky", *options]) == 1
    run = RunDir(tmp_path / "runs/latest")
    files = [
        run.report,
        run.results,
        run.servers,
        run.history,
        tmp_path / "junit.xml",
        tmp_path / "summary.md",
    ]
    shown = {file.name: file.read_text() for file in files} | {"terminal": "".join(capsys.readouterr())}
    assert [name for name, text in shown.items() if "hidden-" in text] == []
    assert "backup:***@archive/db as ***" in json.loads(shown["results.json"])["summary"]
    assert run.read_plan().set == ("password=hidden-setting",)


def test_other_users_cannot_enter(tmp_path, monkeypatch):
    monkeypatch.delenv("SUDO_UID", raising=False)
    ledger = KeptFindings(tmp_path / "failures" / "test")
    ledger.keep(Entry(), Plan())
    folders = [create_run_dir(tmp_path, "register", datetime.now(UTC)).path, *ledger.entries()]
    assert [stat.S_IMODE(folder.stat().st_mode) for folder in folders] == [0o700, 0o700]


@pytest.mark.real
@pytest.mark.needs("root")
def test_caller_of_sudo_can_enter(tmp_path, monkeypatch):
    monkeypatch.setenv("SUDO_UID", "1234")
    found = os.stat(create_run_dir(tmp_path, "register", datetime.now(UTC)).path)
    assert (found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)) == (1234, 0, 0o770)


@pytest.mark.slow
@pytest.mark.parametrize(
    "line", ["x" * 20_000_000, "panic: {} " + "x" * 2000], ids=["one line", "many panics"]
)
def test_memory_with_long_log(tmp_path, line):
    run = RunDir(tmp_path)
    run.nodes.mkdir()
    log = run.nodes / "n1.log"
    log.write_text("".join(line.format(number) + "\n" for number in range(20_000_000 // len(line))))
    recorded = RecordedServers(Servers(0.0, {}), [ServerSample(1.0, None, {log.name: log.stat().st_size})])
    summary = RunSummary(Plan(), [], Verdict("run", Status.VALID, ""), [], "", tmp_path)
    tracemalloc.start()
    try:
        ServerWatch(None, run, lambda: "hunter2").mask_logs()
        exits_in(log)
        node_errors(Plan(), run, [])
        logs = find_logs(run, recorded.samples)
        (batch,) = servers.timeline_data(recorded, logs)["logs"][log.name]
        section = servers.section(summary, recorded, logs)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert batch["count"] == 20_000_000 // len(line)
    assert "xxx" in section
    assert peak < 8_000_000


@pytest.mark.parametrize(
    "command",
    [
        "etcdctl --user root:{} get a",
        "etcdctl --user=root:{}",
        "curl -u 'root:{}' db",
        "db --dsn root:{}@tcp(backup:3306)/db",
        "db --dsn=root:{}@/db",
        "db --upstream root:{}@backup:5432",
    ],
)
def test_password_beside_its_user(command):
    assert Masking().configuration(command.format("Zq7made8up")) == command.format("***")


@pytest.mark.parametrize("command", ["run --user 999:999 db:7@sha256:0123", "cli -u redis://n1:6379 n1:7@17"])
def test_other_pairs_stay(command):
    assert Masking().configuration(command) == command


@pytest.mark.parametrize(
    "spelling", ["it''s a/<key> 7", "it%27s+a%2F%3Ckey%3E+7", "it&#x27;s a/&lt;key&gt; 7"]
)
def test_maskers_share_their_spellings(spelling):
    secret, masking = "it's a/<key> 7", Masking()
    masking.learn([secret])
    assert masking.without_known(spelling) == Secrets([("token", secret)]).masked(spelling) == "***"


@pytest.mark.parametrize(
    ("command", "masked"),
    [
        ("DB_PASSWORD=Wq7example22x db get", "DB_PASSWORD=*** db get"),
        ("curl -H 'Authorization: Bearer Zt4example91k'", "curl -H 'Authorization: Bearer ***'"),
        ("curl 'http://n1/?token=Zt4example91k&space=ns1'", "curl 'http://n1/?token=***&space=ns1'"),
        ("db --licence-key Zt4example91k get", "db --licence-key *** get"),
        ("db put token=in4the4data", "db put token=in4the4data"),
    ],
)
def test_secret_that_only_a_request_has(command, masked):
    masking = Masking()
    masking.learn_from_request(command, "put token=in4the4data")
    assert masking.without_known(command) == masked
