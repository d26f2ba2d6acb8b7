"""A described database in `pytest --chaos`, on fixed ports of loopback addresses."""

import subprocess
import sys

import pytest

TEST = """
from stormcellar.systems.etcd import Etcd


def test_etcd(chaos_cluster, chaos_run):
    options = {"faults": ["partition:isolate@primary"], "time_limit_s": 8, "rate": 30}
    assert chaos_run(chaos_cluster(Etcd), workload="set", **options).valid
"""


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.needs("linux", "etcd")
def test_clients_of_database_in_pytest(tmp_path):
    (tmp_path / "test_etcd.py").write_text(TEST)
    plugins = ["--disable-plugin-autoload", "-p", "chaos"]
    words = [sys.executable, "-m", "pytest", *plugins, "--chaos", "--chaos-seed", "1", "-q", "test_etcd.py"]
    done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout
