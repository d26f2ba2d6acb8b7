"""The settings of Patroni, without running it."""

import pytest

from stormcellar.systems.clients.patroni_config import dynamic_config


def test_defaults_are_patronis_own():
    assert dynamic_config(False, 0, "") == {"postgresql": {"use_pg_rewind": True}}


@pytest.mark.parametrize("ttl", range(5, 130, 7))
def test_timeouts_fit_the_lease(ttl):
    config = dynamic_config(True, ttl, "")
    assert 0 < config["loop_wait"] + 2 * config["retry_timeout"] <= config["ttl"] == ttl


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_own_file_is_added(tmp_path, encoding):
    file = tmp_path / "own.yml"
    file.write_bytes("ttl: 60\r\npostgresql:\r\n  use_slots: false\r\n".encode(encoding))
    assert dynamic_config(True, 0, str(file)) == {
        "synchronous_mode": True,
        "ttl": 60,
        "postgresql": {"use_pg_rewind": True, "use_slots": False},
    }


@pytest.mark.parametrize(
    ("ttl", "config", "message"),
    [
        (2, "", "at least 5"),
        (20, "{ttl: 60}", "leave out one"),
        (0, "missing.yml", "a file of settings"),
        (0, "{ttl: [", "cannot be read"),
        (0, "{scope: production, name: db1}", "show-config"),
        (0, "{standby_cluster: {host: db1}}", "your own servers"),
        (0, "{postgresql: {parameters: {Archive_Command: cp}}}", "archive_command"),
    ],
)
def test_wrong_settings_are_refused(ttl, config, message):
    with pytest.raises(ValueError, match=message):
        dynamic_config(False, ttl, config)
