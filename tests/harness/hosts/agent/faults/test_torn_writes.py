"""The states in which a power failure may leave a file."""

from __future__ import annotations

import os
from pathlib import Path
from random import Random

import pytest

from stormcellar.harness.hosts.agent.faults.torn_writes import PAGE_BYTES, remember, restore_some
from stormcellar.harness.hosts.agent.linux import syscalls


def pages(letters: bytes) -> bytes:
    """Each letter stands for half a page, and `_` for space that is only allocated."""
    return b"".join(bytes([letter]) * (PAGE_BYTES // 2) for letter in letters.replace(b"_", b"\0"))


@pytest.mark.needs("linux")
@pytest.mark.parametrize(
    ("synced", "written", "between"),
    [
        (b"aabbcc", b"xxbbzz", [b"xxbbcc", b"aabbzz"]),
        (b"a", b"axyyz", [b"ax", b"axyy"]),
        (b"aa____", b"aaxxyy", [b"aaxx__"]),
        (b"aa\0\0\0\0", b"aaxxyy", [b"aaxx\0\0", b"aa\0\0yy"]),
        (b"aa", b"xxyy", [b"xx", b"aayy"]),
    ],
    ids=["overwritten", "appended", "preallocated", "filled-with-zeros", "header-and-tail"],
)
def test_exactly_the_possible_states(
    synced: bytes, written: bytes, between: list[bytes], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(syscalls, "may_be_dirty", lambda *_: True)
    path = tmp_path / "file"
    path.write_bytes(pages(written))
    (cached,) = remember([path])
    states = set()
    for seed in range(40):
        with path.open("wb", buffering=0) as file:
            file.write(pages(synced.rstrip(b"_")))
            os.posix_fallocate(file.fileno(), 0, len(pages(synced)))
        restore_some(cached, Random(seed))
        states.add(path.read_bytes())
    assert states == {pages(state) for state in (synced, written, *between)}
