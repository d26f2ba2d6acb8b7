"""Properties of all readers: variants of a file give the same operations, and no text crashes them."""

from __future__ import annotations

import gzip
import json
from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from stormcellar.checkers.formats import encode_line, read_history, to_edn, write_jsonl
from stormcellar.checkers.history import NEMESIS, HistoryError, Op
from tests.checkers.test_formats import CALLS, VECTOR, values

VALUES = values(infinity=False)
NAMES = st.text(min_size=1, max_size=5) | st.sampled_from([":x", "a b", "OK", "5", "nil", "\0"])
PROCESSES = st.integers(0, 9) | NAMES.filter(lambda name: name != NEMESIS)
ASKED = st.builds(
    Op,
    process=PROCESSES,
    f=NAMES,
    key=st.none() | st.text(max_size=3),
    value=VALUES,
    node=st.none() | st.text(max_size=3),
    level=st.just("") | NAMES,
)


@st.composite
def operations(draw: st.DrawFn) -> list[Op]:
    """Sequential operations with any names and values, and with or without indexes and times."""
    events = []
    step = draw(st.sampled_from([0, 1, 2**59]))
    for asked in draw(st.lists(ASKED, min_size=1, max_size=4)):
        kind = draw(st.sampled_from(["ok", "fail", "info"]))
        answer = Op(1, 5, asked.process, kind, asked.f, asked.key, draw(VALUES), draw(VALUES), via=asked.node)  # type: ignore[arg-type]
        events += [asked, answer]
    return [
        replace(op, index=at * min(step, 1) or -1, time=at * step or -1) for at, op in enumerate(events, 1)
    ]


@given(operations())
def test_written_history_is_read_back(tmp_path_factory: pytest.TempPathFactory, events: list[Op]) -> None:
    directory = tmp_path_factory.getbasetemp()
    write_jsonl(events, directory / "h.jsonl")
    assert read_history(directory / "h.jsonl", independent=False) == events
    (directory / "h.edn").write_text(to_edn(events), newline="")
    assert read_history(directory / "h.edn", independent=False) == events


EVENTS = [
    Op(process=0, f="write", value="é\U0001f600"),
    Op(process=0, type="ok", f="write", value="é\U0001f600"),
    Op(process=1, f="cas", value=[1, 2]),
    Op(process=NEMESIS, type="info", f="kill"),
    Op(process=1, type="fail", f="cas", value=[1, 2], error=":timeout"),
]
LOGGED = "".join(
    f"{op.process}\t:{op.type}\t:{op.f}\t{json.dumps(op.value, ensure_ascii=False).replace(',', '')}"
    f"{'' if op.error is None else chr(9) + op.error}\n".replace("null", "nil").replace("nemesis", ":nemesis")
    for op in EVENTS
)
PREFIX = "2026-09-27 10:00:00,000{GMT}\tINFO\t[jepsen worker 0] jepsen.util: "
FILES = {
    "jsonl": b"".join(map(encode_line, EVENTS)).decode(),
    "array": "[" + ",\n".join(encode_line(op).decode().strip() for op in EVENTS) + "]\n",
    "edn": to_edn(EVENTS),
    "history.txt": LOGGED,
    "jepsen.log": "".join(PREFIX + line + "\n" for line in LOGGED.splitlines()),
}
VARIANTS: dict[str, Callable[[str], bytes]] = {
    "plain": str.encode,
    "mark": lambda text: text.encode("utf-8-sig"),
    "utf-16": lambda text: text.encode("utf-16"),
    "utf-16-le": lambda text: text.encode("utf-16-le"),
    "utf-16-be": lambda text: text.encode("utf-16-be"),
    "utf-16-be with mark": lambda text: b"\xfe\xff" + text.encode("utf-16-be"),
    "crlf": lambda text: text.replace("\n", "\r\n").encode(),
    "empty lines": lambda text: ("\n" + text.replace("\n", "\n\n")).encode(),
    "no last newline": lambda text: text.rstrip("\n").encode(),
    "gz": lambda text: gzip.compress(text.encode()),
    "gz of utf-16": lambda text: gzip.compress(text.encode("utf-16")),
    "two gz": lambda text: gzip.compress(text[:99].encode()) + gzip.compress(text[99:].encode()),
}


@pytest.mark.parametrize("variant", VARIANTS)
@pytest.mark.parametrize("name", FILES)
def test_variants_give_same_operations(tmp_path: Path, name: str, variant: str) -> None:
    (tmp_path / "h").write_bytes(VARIANTS[variant](FILES[name]))
    assert read_history(tmp_path / "h") == EVENTS


SAMPLES = [*FILES.values(), VECTOR, CALLS, "w 1 5\n=====\nr 1 5\n-----\nr 1 5\n", "r(1,5,1,1)\nw(1,5,0,0)\n"]
PIECES = [
    '"',
    "\\",
    "[",
    "]",
    "{",
    "}",
    "(",
    "#",
    "#_",
    ":",
    "\t",
    "\n",
    ",",
    "nil",
    "null",
    "1e999",
    "-",
    "9" * 5000,
]
PIECES += [
    "\0",
    "\x1f\x8b",
    "\ufeff",
    "\\ud800",
    "[" * 2000,
    "#{",
    "; ",
    "'",
    "\\u12",
    "NaN",
    "1/0",
    ":type",
    "0x",
]


def mutated(random: Random, text: str) -> bytes:
    for _ in range(random.randint(1, 4)):
        begin = random.randrange(len(text) + 1)
        end = random.choice([begin, begin + 1, begin + random.randrange(40), len(text)])
        new = random.choice([random.choice(PIECES), text[random.randrange(len(text) + 1) :][:30], ""])
        text = text[:begin] + new + text[end:]
    data = random.choice(list(VARIANTS.values()))(text) if random.random() < 0.1 else text.encode()
    if random.random() < 0.1 and data:
        place = random.randrange(len(data))
        data = data[:place] + random.randbytes(2) + data[place + 1 :]
    return data


def fuzz(path: Path, seed: int, count: int) -> int:
    """The number of files that were read in spite of their damage. Only `HistoryError` is allowed."""
    random = Random(seed)
    read = 0
    for _ in range(count):
        path.write_bytes(mutated(random, random.choice(SAMPLES)))
        try:
            history = read_history(path, independent=random.choice([None, True, False]))
            to_edn(history).encode()
            read += 1
        except HistoryError as error:
            str(error).encode()
    return read


@pytest.mark.slow
def test_damaged_files_never_crash(tmp_path: Path) -> None:
    assert 100 < fuzz(tmp_path / "h", 1, 1500) < 1400
