"""Faults of a stopped node's files. Each takes the node and a random generator."""

import os
import shutil
import struct

from stormcellar.store.persistence.wal import BLOCK_BYTES, SECTOR_BYTES, _crc32c, _masked

HEADER = struct.Struct("<IHB")
WHOLE, FIRST, LAST = 1, 2, 4
ENGINE_FILES = ("*.log", "*.sst", "MANIFEST-*", "CURRENT")


def files_of(node):
    return {file: file.read_bytes() for pattern in ENGINE_FILES for file in node.records.glob(pattern)}


def latest(node, pattern):
    return max(node.records.glob(pattern))


def entry(content, kind):
    return HEADER.pack(_masked(_crc32c(0, bytes([kind]) + content)), len(content), kind) + content


def leave_unfinished_write(node, rng):
    """A write of which only some sectors have reached the disk before a power failure. No damage."""
    log = latest(node, "*.log")
    start = log.stat().st_size
    room = -start % BLOCK_BYTES
    padding, room = (room, BLOCK_BYTES) if room < HEADER.size else (0, room)
    content = rng.randbytes(rng.randrange(2_000, 20_000))
    first, rest = content[: room - HEADER.size], content[room - HEADER.size :]
    write = bytearray(padding) + (entry(first, FIRST) + entry(rest, LAST) if rest else entry(first, WHOLE))
    sectors = range(-(start % SECTOR_BYTES), len(write) - SECTOR_BYTES, SECTOR_BYTES)
    for sector in rng.sample(sectors, rng.randint(1, len(sectors))):
        write[max(sector, 0) : sector + SECTOR_BYTES] = bytes(SECTOR_BYTES + min(sector, 0))
    with log.open("ab") as file:
        file.write(write)


def flip_bit(file, rng):
    content = bytearray(file.read_bytes())
    if content:
        content[rng.randrange(len(content))] ^= 1 << rng.randrange(8)
        file.write_bytes(content)


def blank_page(file, rng):
    content = bytearray(file.read_bytes())
    start = rng.randrange(len(content) // 4096 + 1) * 4096
    content[start : start + 4096] = bytes(len(content[start : start + 4096]))
    file.write_bytes(content)


def truncate(file, rng):
    os.truncate(file, rng.randrange(file.stat().st_size + 1))


def delete(file, rng):
    file.unlink()


DAMAGES = (flip_bit, blank_page, truncate, delete)


def lose_disk(node, rng):
    shutil.rmtree(rng.choice((node.data, node.records)))
