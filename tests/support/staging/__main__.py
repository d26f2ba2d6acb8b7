"""Keeps a lab with a cluster until it is interrupted, for trying things by hand."""

from __future__ import annotations

import argparse
import shlex
import signal
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from tests.support.staging import reported_clusters, secured_clusters
from tests.support.staging.clusters import install_etcd, install_patroni, install_sentinel
from tests.support.staging.lab import DATABASE_HOSTS, Staging, staging

CLUSTERS: dict[str, Callable[[Staging], str]] = {
    "empty": lambda lab: "",
    "etcd": install_etcd,
    "sentinel": install_sentinel,
    "patroni": install_patroni,
    "slow-patroni": partial(install_patroni, is_quick=False),
    "secured-etcd": secured_clusters.install_secured_etcd,
    "repmgr": secured_clusters.install_repmgr,
    "galera": secured_clusters.install_galera,
    "mongodb": secured_clusters.install_mongodb,
    **{name: report.install for name, report in reported_clusters.REPORTS.items()},
}

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("cluster", choices=CLUSTERS)
parser.add_argument("directory", type=Path, help="a new directory")
parser.add_argument("--mongodb", type=Path, help="the folder in which conda has installed it")
args = parser.parse_args()
signal.signal(signal.SIGTERM, signal.default_int_handler)
names = (*DATABASE_HOSTS, "lb") if args.cluster.endswith(("patroni", "galera")) else DATABASE_HOSTS
if args.cluster in reported_clusters.REPORTS:
    names = reported_clusters.REPORTS[args.cluster].hosts
opt = {"mongodb": args.mongodb} if args.mongodb else {}
with suppress(KeyboardInterrupt), staging(args.directory.absolute(), names, opt) as lab:
    url = CLUSTERS[args.cluster](lab)
    (lab.directory / "hub").write_text(f'#!/bin/sh\nexec {shlex.join(lab.in_hub())} "$@"\n')
    (lab.directory / "hub").chmod(0o755)
    (lab.directory / "url").write_text(url)
    print(f"{lab.directory}/hub COMMAND reaches the hosts in {lab.hosts_file}, and {url}", flush=True)
    signal.pause()
