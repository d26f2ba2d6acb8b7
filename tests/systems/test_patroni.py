"""The settings of Patroni, without running it."""

import subprocess
from glob import glob

import pytest
import yaml

from stormcellar.harness.one_run.assembly.catalog import assemble
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.systems import Node, WrongSetting
from stormcellar.systems.clients.patroni_config import dynamic_config
from stormcellar.systems.clients.patroni_settings import PARAMETERS
from stormcellar.systems.patroni import Patroni

REWIND = {"use_pg_rewind": True}
NODE = Node("n1", "127.0.0.1", 5432)


def test_defaults_are_patronis_own():
    assert dynamic_config(False, 0, "") == ({"postgresql": REWIND}, [])


@pytest.mark.parametrize("ttl", range(5, 130, 7))
def test_timeouts_fit_the_lease(ttl):
    config = dynamic_config(True, ttl, "").settings
    assert 0 < config["loop_wait"] + 2 * config["retry_timeout"] <= config["ttl"] == ttl


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_own_file_is_added(tmp_path, encoding):
    file = tmp_path / "own.yml"
    file.write_bytes("ttl: 60\r\npostgresql:\r\n  use_slots: false\r\n".encode(encoding))
    assert dynamic_config(True, 0, str(file)).settings == {
        "synchronous_mode": True,
        "ttl": 60,
        "postgresql": {**REWIND, "use_slots": False},
    }


@pytest.mark.parametrize(
    ("ttl", "config", "message"),
    [
        (2, "", "at least 5"),
        (20, "{ttl: 60, loop_wait: 5}", "loop_wait and ttl"),
        (0, "missing.yml", "a file of settings"),
        (0, "{ttl: [", "cannot be read"),
        (0, "{postgresql: {parameters: [fsync]}}", "a file of settings"),
        (0, "{scope: production, name: db1}", "show-config"),
        (0, "{standby_cluster: {host: db1}}", "standby_cluster"),
        (0, "{dcs: {standby_cluster: {host: db1}}}", "standby_cluster"),
    ],
)
def test_wrong_settings_are_refused(ttl, config, message):
    with pytest.raises(ValueError, match=message):
        dynamic_config(False, ttl, config)


def test_only_harmless_settings_are_kept():
    parameters = ["Archive_Command", "recovery_end_command", "ssl_passphrase_command", "include", "port"]
    of_postgresql = ["pre_promote", "before_stop", "create_replica_methods", "bin_dir", "custom_conf"]
    own = {
        "ttl": 60,
        "of_the_future": "x",
        "postgresql": {
            **REWIND,
            **dict.fromkeys(of_postgresql, "x"),
            "pgbackrest": {"command": "x"},
            "use_slots": {"command": "x"},
            "parameters": {"Synchronous_Commit": "local", **dict.fromkeys(parameters, "x")},
        },
    }
    settings, [note] = dynamic_config(False, 0, yaml.safe_dump(own))
    assert settings == {"ttl": 60, "postgresql": {**REWIND, "parameters": {"Synchronous_Commit": "local"}}}
    for name in ["of_the_future", "pgbackrest", "use_slots", *of_postgresql, *parameters]:
        assert name in note


def test_added_rewind_is_named():
    [note] = dynamic_config(False, 0, "{ttl: 60}").notes
    assert "use_pg_rewind" in note
    refused = {"postgresql": {"use_pg_rewind": False}}
    assert dynamic_config(False, 0, yaml.safe_dump(refused)) == (refused, [])


@pytest.mark.parametrize(("beside", "ttl"), [("initdb: []", 60), ("loop_wait: 5", None)])
def test_section_dcs_is_used_or_named(beside, ttl):
    settings, notes = dynamic_config(False, 0, f"{{dcs: {{ttl: 60}}, {beside}}}")
    assert settings.get("ttl") == ttl
    assert any("dcs" in note for note in notes)
    assert any("initdb" in note for note in notes) == ("initdb" in beside)


@pytest.mark.parametrize(
    ("ttl", "config", "changes"),
    [
        (20, "", ""),
        (6, "", "ttl from 6 to 20 and retry_timeout from 2 to 3"),
        (0, "{ttl: '25'}", "loop_wait from 10 to 5"),
        (0, "{retry_timeout: 20}", "loop_wait from 10 to 1 and retry_timeout from 20 to 14"),
    ],
)
def test_adjusted_timeouts_are_named(ttl, config, changes):
    notes = [note for note in dynamic_config(False, ttl, config).notes if "3.2" in note]
    assert [changes in note for note in notes] == ([True] if changes else [])


def test_notes_reach_the_run():
    settings = ("config={callbacks: {}}",)
    plan = complete({"system": "patroni", "cluster": "local", "faults": (), "set": settings}, ())
    assert "callbacks" in assemble(plan).notes[0]


def with_status(mode, version):
    patroni = Patroni(config=f"{{synchronous_mode: {mode}}}")
    members = [{"name": "n1", "role": "leader"}, {"name": "n2", "role": "replica"}]
    patroni._status = lambda *_: {"members": members, "patroni": {"version": version}}
    return patroni


@pytest.mark.parametrize("mode", ["'off'", "'false'", "'0'", "false"])
def test_asynchronous_mode_awaits_no_standby(mode):
    patroni = with_status(mode, "4.0.0")
    patroni.connect = lambda node: 1 / 0
    with pytest.raises(ZeroDivisionError):
        patroni.healthy(NODE)


@pytest.mark.parametrize("mode", ["'on'", "true", "1", "Quorum"])
def test_synchronous_mode_awaits_its_standby(mode):
    assert not with_status(mode, "4.0.0").healthy(NODE)


def test_quorum_needs_patroni_4():
    with pytest.raises(WrongSetting, match="quorum"):
        with_status("quorum", "3.0.2").healthy(NODE)


@pytest.mark.real
@pytest.mark.needs("initdb")
def test_kept_parameters_take_no_paths():
    """Only a text can name a program, a file or a server."""
    [*_, program] = sorted(glob("/usr/lib/postgresql/*/bin/postgres")) or ["postgres"]
    described = subprocess.run([program, "--describe-config"], capture_output=True, text=True, check=True)
    rows = [line.lower().split("\t") for line in described.stdout.splitlines()]
    texts = {row[0] for row in rows if row[3] == "string"}
    of_words = {"datestyle", "timezone", "log_timezone", "log_line_prefix", "synchronous_standby_names"}
    assert texts & PARAMETERS <= of_words | {"log_connections", "log_min_messages"}
