"""Gives a node's data a disk of its own (ext4 in a file, on a loop device), and fills it.

The image is mounted at `disks/NODE` in the state directory, and its folder `data` over the node's data
directory. Other files (`ballast`, `canary`, probes) lie beside `data`, outside the system's view. Only the
agent and the daemons see the mounts, which end with the last of these processes; the loop device is freed
with the last mount. So only the image file has to be undone.

The journal commits every minute instead of every five seconds, so that a power failure reliably loses
unsynced data.
"""

from __future__ import annotations

import errno
import os
import shutil
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from stormcellar.harness.hosts.agent import command
from stormcellar.harness.hosts.agent.context import OPERATIONS, UNDOERS, Context, HostError, Value
from stormcellar.harness.hosts.agent.deadline import wait_until
from stormcellar.harness.hosts.agent.linux.proc import mount_points

KIND = "disk"
BALLAST = "ballast"
COMMIT_S = 60
SPARE_BYTES = 64 << 20
"""Free space that the host's disk must have beyond a full image."""
FREE_LIMIT_S = 2.0
"""For processes that are ending to release a mount."""
POLL_S = 0.005
PROBE_BYTES = 64 << 10
KEPT = b"synced when the disk was mounted\n"


class LoopDisk(NamedTuple):
    """Its paths on the host. `data`: the node's data directory."""

    image: Path
    mount: Path
    data: Path

    @property
    def half_made(self) -> Path:
        """The image while its file system is created."""
        return self.image.with_suffix(".new")

    @property
    def canary(self) -> Path:
        """One synced block, written when the image is complete."""
        return self.mount / "canary"


@OPERATIONS.add("disk-attach")
def attach(context: Context, args: Value) -> Value:
    """Makes sure that the directory `data` of `node` is on a working disk of its own, of `size_bytes`.
    Existing content moves there. `mounted`: false if it was there already."""
    disk = _disk(context, args["node"], args["data"])
    context.require_private_mounts()
    if mounts(disk) and _works(disk):
        return {"mounted": False}
    context.undo.add(KIND, {part: str(path) for part, path in disk._asdict().items()})
    unmount(disk)
    if not disk.image.exists():
        _make(disk, args["size_bytes"])
    mount(disk)
    context.state[KIND][args["node"]] = disk
    return {"mounted": True}


@OPERATIONS.add("disk-fill")
def fill(context: Context, args: Value) -> Value:
    """Fills the disk of `node`. `free_bytes` before and after; `refused`: the error of a following write, or
    an empty string; `files`: how many the node has there."""
    disk = of(context, args["node"])
    before = _free(disk)
    with open(disk.mount / BALLAST, "ab") as ballast:
        size, step = ballast.tell(), max(before, 4096)
        while step >= 512:
            try:
                os.posix_fallocate(ballast.fileno(), size, step)
                size += step
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                step //= 2
        os.fsync(ballast.fileno())
    return {"free_bytes": [before, _free(disk)], "refused": refusal(disk.mount), "files": _files(disk)}


def empty(context: Context, args: Value) -> Value:
    """Frees the space again. `was_full`: whether a write failed until now; `free_bytes`, `refused`
    and `files` as they are now. Returns nothing if the disk was not filled."""
    disk = context.state[KIND].get(args["node"])
    if disk is None or not (disk.mount / BALLAST).exists():
        return {}
    was_full = refusal(disk.mount) == "ENOSPC"
    (disk.mount / BALLAST).unlink()
    now = {"free_bytes": _free(disk), "refused": refusal(disk.mount), "files": _files(disk)}
    return {"was_full": was_full, **now}


def outgrown(context: Context) -> list[str]:
    """The nodes that have filled their disks themselves."""
    nodes = []
    for node, disk in context.state[KIND].items():
        with suppress(OSError):  # the next start repairs a disk that has failed
            if _free(disk) < PROBE_BYTES and not (disk.mount / BALLAST).exists():
                nodes.append(node)
    return nodes


@OPERATIONS.add("disk-sync")
def sync(context: Context, args: Value) -> Value:
    """Writes all that the disk of `node` has in memory."""
    command.run(["sync", "-f", str(of(context, args["node"]).mount)])
    return {}


@UNDOERS.add(KIND)
def undo(args: Value) -> str:
    disk = LoopDisk(**{part: Path(path) for part, path in args.items()})
    unmount(disk)
    disk.half_made.unlink(missing_ok=True)
    if not disk.image.exists():
        return f"{disk.image} does not exist"
    if (loop := _let_go(disk.image)) is not None:
        raise HostError(f"{disk.image} is still mounted by {loop} in the namespace of another process")
    disk.image.unlink()
    if disk.mount.exists():
        disk.mount.rmdir()
    return f"{disk.image} was removed"


def of(context: Context, node: str) -> LoopDisk:
    found = context.state[KIND].get(node)
    if not isinstance(found, LoopDisk):
        raise HostError("its data has no disk of its own")
    return found


def mount(disk: LoopDisk) -> None:
    """Replays the journal, if one was left. Raises `HostError`."""
    if (loop := _let_go(disk.image)) is not None:
        raise HostError(f"{disk.image} is still in use by {loop}; run harness heal to end the user")
    disk.mount.mkdir(parents=True, exist_ok=True)
    words = ["mount", "-t", "ext4", "-o", f"loop,commit={COMMIT_S}", str(disk.image), str(disk.mount)]
    code, _, errors = command.attempt(words)
    if code != 0:
        raise HostError(f"{_why(errors)} (mounting {disk.image})")
    if not disk.canary.exists():
        _move_in(disk)
    disk.data.mkdir(parents=True, exist_ok=True)
    command.run(["mount", "--bind", str(disk.mount / "data"), str(disk.data)])


def unmount(disk: LoopDisk) -> None:
    """Does nothing if it is not mounted. Raises `HostError` if it stays in use."""
    errors = ""

    def is_free(path: str) -> bool:
        nonlocal errors
        code, _, errors = command.attempt(["umount", path])
        return code == 0

    for path in mounts(disk):
        if not wait_until(partial(is_free, path), FREE_LIMIT_S, POLL_S):
            raise HostError(" ".join(errors.split()))


def mounts(disk: LoopDisk) -> list[str]:
    """The mount points that this process sees; the last mount first."""
    wanted = {str(disk.mount), os.path.realpath(disk.data)}
    return [path for path in reversed(mount_points()) if path in wanted]


def _disk(context: Context, node: str, data: str) -> LoopDisk:
    disks = Path(os.path.realpath(context.state_dir)) / "disks"
    return LoopDisk(disks / f"{node}.img", disks / node, Path(os.path.realpath(data)))


def _make(disk: LoopDisk, size_bytes: int) -> None:
    """Creates the sparse image, under its final name only when it is complete."""
    disk.image.parent.mkdir(parents=True, exist_ok=True)
    needed, there = size_bytes + SPARE_BYTES, shutil.disk_usage(disk.image.parent).free
    if there < needed:
        raise HostError(f"{disk.image.parent} has {there >> 20} MiB free; a node's disk needs {needed >> 20}")
    with disk.half_made.open("wb") as file:
        file.truncate(size_bytes)
    lazily = "nodiscard,lazy_itable_init=1,lazy_journal_init=1"
    command.run(["mkfs.ext4", "-q", "-F", "-m", "0", "-E", lazily, str(disk.half_made)])
    disk.half_made.rename(disk.image)


def _move_in(disk: LoopDisk) -> None:
    """Moves the content of the data directory to the disk, with owners and modes."""
    data = disk.mount / "data"
    data.mkdir(exist_ok=True)
    if disk.data.exists():
        command.run(["cp", "-a", f"{disk.data}/.", str(data)])
        command.run(["sync", "-f", str(data)])
    with disk.canary.open("wb") as canary:
        canary.write(KEPT)
        canary.flush()
        os.fsync(canary.fileno())


def _works(disk: LoopDisk) -> bool:
    """Whether the disk can be read and synced; it may be full."""
    try:
        with disk.canary.open("r+b") as canary:
            os.fsync(canary.fileno())
            return canary.read() == KEPT
    except OSError:
        return False


def refusal(folder: Path) -> str:
    """The name of the error that a synced write gets there; empty if it succeeds."""
    probe = folder / "probe"
    try:
        with probe.open("wb", buffering=0) as file:
            file.write(b"x" * PROBE_BYTES)
            os.fsync(file.fileno())
    except OSError as error:
        return errno.errorcode.get(error.errno or 0, str(error))
    finally:
        if probe.exists():
            probe.unlink()
    return ""


def _files(disk: LoopDisk) -> int:
    return sum(len(names) for _, _, names in os.walk(disk.data))


def _free(disk: LoopDisk) -> int:
    return shutil.disk_usage(disk.mount).free


def _let_go(image: Path) -> str | None:
    """Waits until no loop device uses the image; returns the one that still does."""

    loops: list[str] = []

    def is_free() -> bool:
        losetup = ["losetup", "-n", "-O", "NAME", "-j", str(image)]
        loops[:] = command.run(losetup).split() if image.exists() else []
        return not loops

    return None if wait_until(is_free, FREE_LIMIT_S, POLL_S) else loops[0]


def _why(errors: str) -> str:
    reason = " ".join(errors.split())
    if "failed to setup loop device" in reason or "could not find any free loop" in reason:
        return f"no loop device is free: modprobe loop, or free one that losetup -a shows ({reason})"
    return reason
