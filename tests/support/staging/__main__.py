"""Keeps a lab with a cluster until it is interrupted, for trying things by hand."""

from __future__ import annotations

import argparse
import shlex
import signal
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from tests.support.staging.clusters import install_etcd, install_patroni, install_sentinel
from tests.support.staging.lab import DATABASE_HOSTS, Staging, staging

CLUSTERS: dict[str, Callable[[Staging], str]] = {
    "empty": lambda lab: "",
    "etcd": install_etcd,
    "sentinel": install_sentinel,
    "patroni": install_patroni,
}

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("cluster", choices=CLUSTERS)
parser.add_argument("directory", type=Path, help="a new directory")
args = parser.parse_args()
signal.signal(signal.SIGTERM, signal.default_int_handler)
names = (*DATABASE_HOSTS, "lb") if args.cluster == "patroni" else DATABASE_HOSTS
with suppress(KeyboardInterrupt), staging(args.directory.absolute(), names) as lab:
    url = CLUSTERS[args.cluster](lab)
    (lab.directory / "hub").write_text(f'#!/bin/sh\nexec {shlex.join(lab.in_hub())} "$@"\n')
    (lab.directory / "hub").chmod(0o755)
    print(f"{lab.directory}/hub COMMAND reaches the hosts in {lab.hosts_file}, and {url}", flush=True)
    signal.pause()
