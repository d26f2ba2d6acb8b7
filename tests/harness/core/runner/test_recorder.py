"""The history's file: whole lines, flushed in time, and errors in writing."""

import hashlib
import os
import time
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from stormcellar.checkers.history import Op
from stormcellar.harness.core.runner.recorder import FLUSH_S, Recorder, RecorderError


class Clock:
    def __init__(self) -> None:
        self.now_s = 0.0

    def __call__(self) -> float:
        return self.now_s


def ops(count: int) -> list[Op]:
    return [
        Op(index=i, time=i * 10, process=i % 3, f="write", key="k", value=[i, {"b": 1, "a": "é"}])
        for i in range(count)
    ]


def read(path: Path) -> list[Op]:
    return [msgspec.json.decode(line, type=Op) for line in path.read_bytes().splitlines()]


def until_written(recorder: Recorder, count: int) -> None:
    """Waits for the writer, which is a real thread."""
    deadline = time.monotonic() + 10
    while len(read(recorder.path)) < count:
        assert time.monotonic() < deadline, "the recorder has not written"
        recorder.tick()
        time.sleep(0.001)


def keep_recording(recorder: Recorder, clock: Clock) -> None:
    deadline = time.monotonic() + 10
    while time.monotonic() < deadline:
        clock.now_s += 1
        recorder.record(ops(1)[0])


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def recorder(tmp_path: Path, clock: Clock) -> Iterator[Recorder]:
    recorder = Recorder(tmp_path / "history.jsonl", clock)
    yield recorder
    recorder.close()


def test_file_and_digest_after_close(recorder: Recorder) -> None:
    for op in ops(100):
        recorder.record(op)
    recorder.close()
    recorder.close()
    assert read(recorder.path) == ops(100) == recorder.history
    assert recorder.digest == hashlib.sha256(recorder.path.read_bytes()).hexdigest()


def test_lines_are_flushed_during_run(recorder: Recorder, clock: Clock) -> None:
    first, second, third = ops(3)
    recorder.record(first)
    clock.now_s = FLUSH_S
    recorder.record(second)
    until_written(recorder, 2)
    recorder.record(third)
    recorder.tick()
    clock.now_s = 2 * FLUSH_S
    recorder.tick()
    until_written(recorder, 3)
    assert FLUSH_S <= 0.5


def test_no_flush_before_interval(recorder: Recorder, clock: Clock) -> None:
    clock.now_s = FLUSH_S * 0.9
    for op in ops(10):
        recorder.record(op)
    assert recorder.path.read_bytes() == b""


def test_encoding_ignores_key_order(tmp_path: Path) -> None:
    digests = []
    for name, value in (("a", {"x": 1, "y": {"p", "q", "r"}}), ("b", {"y": {"r", "q", "p"}, "x": 1})):
        recorder = Recorder(tmp_path / name)
        recorder.record(Op(f="x", value=value))
        recorder.close()
        digests.append(recorder.digest)
    assert digests[0] == digests[1]


def test_full_disk_keeps_history_in_memory(clock: Clock) -> None:
    recorder = Recorder(Path("/dev/full"), clock)
    said = "the history /dev/full cannot be written: No space left on device"
    recorder.record(ops(1)[0])
    clock.now_s = 1
    recorder.tick()
    with pytest.raises(RecorderError, match=said):
        keep_recording(recorder, clock)
    assert len(recorder.history) > 1
    with pytest.raises(RecorderError, match=said):
        recorder.close()


def test_partial_line_is_truncated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    recorder = Recorder(tmp_path / "history.jsonl")
    recorder.record(ops(1)[0])
    write = os.write

    def half(fd: int, data: bytes) -> int:
        if len(data) < 40:
            raise OSError(28, "No space left on device")
        return write(fd, data[: len(data) // 2])

    monkeypatch.setattr(os, "write", half)
    with pytest.raises(RecorderError, match="No space left"):
        recorder.close()
    assert recorder.path.read_bytes() == b""


def test_path_that_cannot_be_created(tmp_path: Path) -> None:
    with pytest.raises(RecorderError, match=r"no/history.jsonl cannot be written: No such file or directory"):
        Recorder(tmp_path / "no" / "history.jsonl")


def test_value_that_is_not_json(recorder: Recorder) -> None:
    with pytest.raises(RecorderError, match=r"operation 3 \(odd\) cannot be written as JSON: .*object"):
        recorder.record(Op(index=3, f="odd", value=object()))
