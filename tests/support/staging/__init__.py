"""Hosts with a real systemd, and clusters that run on them as an operator has installed them.

    with staging(tmp_path) as lab:  # db1, db2 and db3, with sshd
        url = install_etcd(lab)
        lab.harness("drill", "--nodes-file", str(lab.hosts_file), "--units", "etcd", "--url", url)

`lab.py` has the hosts, and `clusters.py` installs servers on them. Mark a test with `NEEDS`. To try something
by hand, run `python -m tests.support.staging CLUSTER DIRECTORY`.
"""

from __future__ import annotations

from tests.support.staging.clusters import install_etcd, install_patroni, install_proxy, install_sentinel
from tests.support.staging.lab import NEEDS, Staging, StagingHost, staging

__all__ = [
    "NEEDS",
    "Staging",
    "StagingHost",
    "install_etcd",
    "install_patroni",
    "install_proxy",
    "install_sentinel",
    "staging",
]
