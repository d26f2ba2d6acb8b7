"""Cuts the power of a node's disk with ext4's shutdown ioctl: synced data stays, all other data is lost.

EXT4_IOC_SHUTDOWN with NOLOGFLUSH discards the journal that is not written yet, as in Linux' own tests. The
daemons are paused meanwhile, so that they see no error before they are killed. Mounting the disk again
replays the journal, as after a real power failure.
"""

from __future__ import annotations

import fcntl
import os
import struct
from pathlib import Path

from stormcellar.harness.hosts.agent.context import OPERATIONS, Context, HostError, Value
from stormcellar.harness.hosts.agent.faults import daemons, disk_full
from stormcellar.harness.hosts.agent.faults.file_corruption import matching

_EXT4_IOC_SHUTDOWN = 0x8004587D
_NOLOGFLUSH = 2
UNSYNCED = b"not synced when the power failed\n"


@OPERATIONS.add("power-off")
def power_off(context: Context, args: Value) -> Value:
    """Cuts the power of `node`. Returns the result of `kill`, and more. The canary file has a line that was
    synced at mount, and now gets another one without a sync: `kept` and `lost` report whether the first
    survived and the second did not. `shorter`: the bytes lost by files that are shorter or gone."""
    disk = disk_full.of(context, args["node"])
    daemons.pause(context, args)
    try:
        before = dict(matching(disk.data, "*"))
        with disk.canary.open("r+b", buffering=0) as canary:
            canary.write(UNSYNCED)
        _shut_down(disk.mount)
    except BaseException:
        daemons.resume(context, args)
        raise
    killed = daemons.kill(context, args)
    disk_full.unmount(disk)
    disk_full.mount(disk)
    after = dict(matching(disk.data, "*"))
    held = disk.canary.read_bytes()
    lost = {path: size - after.get(path, 0) for path, size in before.items()}
    return {
        **killed,
        "kept": held == disk_full.KEPT,
        "lost": held != UNSYNCED,
        "files": len(before),
        "shorter": {str(path.relative_to(disk.data)): size for path, size in lost.items() if size > 0},
    }


def _shut_down(mount: Path) -> None:
    descriptor = os.open(mount, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.ioctl(descriptor, _EXT4_IOC_SHUTDOWN, struct.pack("I", _NOLOGFLUSH))
    except OSError as error:
        raise HostError(f"cannot shut down the file system {mount}: {error.strerror}") from None
    finally:
        os.close(descriptor)
