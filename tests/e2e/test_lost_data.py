"""Databases that lose acknowledged data are found invalid by the default workload. The same ones with safe
settings are found valid."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.command import call_harness, long_enough, result_of
from tests.support.databases import POSTGRES

pytestmark = [
    pytest.mark.real,
    pytest.mark.needs("root", "sshd"),
]
postgres = pytest.mark.skipif(
    not Path(POSTGRES, "postgres").exists(), reason="needs PostgreSQL (apt-get install postgresql)"
)


@pytest.mark.parametrize(
    ("system", "fault", "status"),
    [
        pytest.param("RedisInMemory", "kill:all", "invalid", marks=pytest.mark.needs("redis-server")),
        # It has no files, so a power failure takes no more from it than a kill.
        pytest.param(
            "RedisInMemory",
            "power:all",
            "invalid",
            marks=pytest.mark.needs("redis-server"),
        ),
        pytest.param("RedisOnDisk", "power:all", "valid", marks=pytest.mark.needs("redis-server")),
        pytest.param("PostgresWithoutFsync", "power:all", "invalid", marks=postgres),
        pytest.param("Postgres", "power:all", "valid", marks=postgres),
    ],
)
def test_lost_data_make_database_invalid(system: str, fault: str, status: str, tmp_path: Path) -> None:
    words = f"--cluster netns --nodes 1 --system tests.support.databases:{system} --faults {fault} --seed 1"
    command = ("run", *words.split(), "--fault-interval", "2", "--rate", "50", "--json", "--time-limit")
    result = long_enough(lambda seconds: result_of(call_harness(tmp_path, *command, seconds)), 5)
    assert result["status"] == status, result
