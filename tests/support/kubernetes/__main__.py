"""Keeps a lab with some databases until it is interrupted, for trying things by hand."""

from __future__ import annotations

import argparse
import shlex
import signal
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from tests.support.kubernetes import databases
from tests.support.kubernetes.lab import Lab, kubernetes

DATABASES: dict[str, Callable[[Lab], databases.Installed]] = {
    "sentinel": databases.install_sentinel,
    "slow-sentinel": partial(databases.install_sentinel, is_quick=False),
    "patroni": databases.install_patroni,
    "slow-patroni": partial(databases.install_patroni, is_quick=False),
    "slow-synchronous-patroni": partial(databases.install_patroni, is_quick=False, is_synchronous=True),
    "store": databases.install_store,
}

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("directory", type=Path, help="where the script `hub` is written")
parser.add_argument("databases", nargs="+", choices=DATABASES)
args = parser.parse_args()
signal.signal(signal.SIGTERM, signal.default_int_handler)
with suppress(KeyboardInterrupt), kubernetes() as lab:
    args.directory.mkdir(parents=True, exist_ok=True)
    hub = args.directory / "hub"
    hub.write_text(f'#!/bin/sh\nexec {shlex.join(lab.in_hub())} "$@"\n')
    hub.chmod(0o755)
    print(f"{hub} COMMAND reaches the lab in {lab.directory}", flush=True)
    print(f"--helper-image {databases.allow_helpers(lab)}", flush=True)
    for name in args.databases:
        installed = DATABASES[name](lab)
        print(f"{name}: {shlex.join([*installed.options, '--url', installed.url])}", flush=True)
    signal.pause()
