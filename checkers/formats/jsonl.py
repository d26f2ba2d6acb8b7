"""JSON: our own format, one object a line with the fields of `Op` (docs/reference/history-format.md), and
objects with such fields from other tools, also in an array or over several lines."""

from __future__ import annotations

import codecs
import json
import re
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, Final

import msgspec

from stormcellar.checkers.formats.builder import Builder
from stormcellar.checkers.formats.edn import DEPTH_MAX
from stormcellar.checkers.formats.operation import is_note
from stormcellar.checkers.formats.source import LINE_BYTES_MAX, PIECE_BYTES, Source, lines, refusal
from stormcellar.checkers.history import HistoryError, Incident, Op

_DECODER: Final = msgspec.json.Decoder(Op)
_FOREIGN: Final = Op()
_ENCODER: Final = msgspec.json.Encoder()
_GAP: Final = re.compile(r"[\s,\[\]]*")
_NEWLINE: Final = ord("\n")
_SHORT_BYTES: Final = 2 * DEPTH_MAX
"""A shorter text cannot be nested too deep."""


def encode_line(op: Op) -> bytes:
    """A line of a history file with its newline; default values are left out."""
    return _ENCODER.encode(op) + b"\n"


def upgraded(op: Op) -> Op:
    """Converts a failed assertion of the first format of run directories, in which it was an `ok` event with
    the field `broken` in its value."""
    broken = op.value.get("broken") if op.type == "ok" and type(op.value) is dict else None
    if type(broken) is not dict or broken.keys() != {"place", "message", "lines", "named"}:
        return op
    failed = msgspec.convert({"kind": "assertion", **broken}, Incident)
    value = {name: part for name, part in op.value.items() if name != "broken"} or None
    # `info` would end the process, which has continued in these histories.
    return msgspec.structs.replace(op, type="fail", value=value, error=failed.error, incidents=(failed,))


def write_jsonl(history: Iterable[Op], path: Path) -> None:
    with path.open("wb") as file:
        file.writelines(encode_line(op) for op in history)


def read_jsonl(
    source: Source,
    builder: Builder,
    allow_torn_tail: bool = False,
    notice: Callable[[str], None] | None = None,
) -> None:
    """`allow_torn_tail`: a last line without a newline, left by a killed writer, is dropped and reported to
    `notice`."""
    add, decode = builder.add, _DECODER.decode
    note_line, renames = builder.fields.note_line, builder.fields.renames
    for number, data in enumerate(lines(source), 1):
        if data[-1] != _NEWLINE and allow_torn_tail:
            if notice is not None:
                notice(f"{source.name}, line {number}: dropped {len(data)} bytes of a line that was cut off")
            return
        try:
            try:
                op = decode(data)
            except msgspec.ValidationError:
                op = _FOREIGN
            except msgspec.DecodeError:
                if data.isspace():
                    continue
                if b"NaN" not in data and b"Infinity" not in data:
                    raise
                form = json.loads(data)
                _refuse_half_characters(form)
                builder.add_foreign(_foreign(form, builder))
                continue
            if not op.f or op.process == -1 or renames:
                builder.add_foreign(_foreign(msgspec.json.decode(data), builder))
                continue
            if len(data) > _SHORT_BYTES and data.count(b"[") + data.count(b"{") > DEPTH_MAX:
                check_depth((op.value, op.error))
            note_line(data)
            add(upgraded(op) if type(op.value) is dict else op)
        except ValueError as error:
            cut = (
                ""
                if data[-1] == _NEWLINE
                else "; the last line has no newline, so the file may have been cut off"
            )
            raise refusal(source.name, number, f"this is not JSON ({error}){cut}") from None
        except RecursionError:
            raise refusal(source.name, number, _TOO_DEEP) from None
        except HistoryError as error:
            raise refusal(source.name, number, error) from None


def read_json_objects(source: Source, builder: Builder) -> None:
    """Reads an array of objects, or objects that extend over several lines."""
    for line, form in objects(source):
        try:
            builder.add_foreign(_foreign(form, builder))
        except HistoryError as error:
            raise refusal(source.name, line, error) from None


def objects(source: Source) -> Iterator[tuple[int, Any]]:
    """The values in a file or in its array, each with its line."""
    decode = codecs.getincrementaldecoder("utf-8")().decode
    parse = json.JSONDecoder().raw_decode
    text, line, depth = "", 1, 0
    while True:
        data = source.file.read(PIECE_BYTES)
        try:
            text += decode(data, final=not data)
        except UnicodeDecodeError:
            raise refusal(source.name, line, "this is not UTF-8 text") from None
        begin = counted = 0
        while gap := _GAP.match(text, begin):
            depth += gap[0].count("[") - gap[0].count("]")
            line += text.count("\n", counted, gap.end())
            begin = counted = gap.end()
            if begin == len(text):
                break
            try:
                form, end = parse(text, begin)
                if text.find("\\u", begin, end) >= 0:
                    _refuse_half_characters(form)
                begin = end
            except RecursionError:
                raise refusal(source.name, line, _TOO_DEEP) from None
            except ValueError as error:
                if data and len(text) - begin <= LINE_BYTES_MAX:
                    break
                raise refusal(source.name, line, f"this is not JSON ({error})") from None
            yield line, form
        text = text[begin:]
        if not data:
            if depth > 0:
                raise refusal(source.name, line, "the file ends inside the array: it may have been cut off")
            return


def _refuse_half_characters(form: Any) -> None:
    """ValueError if a text has half of a character beyond U+FFFF, which `json` reads and msgspec refuses."""
    json.dumps(form, ensure_ascii=False).encode()


def _foreign(form: Any, builder: Builder) -> Op | None:
    """The operation in an object that another tool wrote. None: it is a note between the operations."""
    if not isinstance(form, dict):
        raise HistoryError(f"an operation is an object like {_EXAMPLE}, not {str(form)[:60]}")
    keywords = builder.fields.renamed({f":{name}": value for name, value in form.items()})
    if is_note(keywords):
        return None
    if keywords.keys().isdisjoint((":type", ":f")):
        raise HistoryError(f"an operation is an object like {_EXAMPLE}, not one of {', '.join(form)[:60]}")
    check_depth(form.values())
    return builder.event({":type": "invoke", **keywords})


def check_depth(values: Iterable[Any]) -> None:
    """HistoryError if one of the values is nested more than `DEPTH_MAX` deep."""
    inner = list(values)
    for _ in range(DEPTH_MAX + 1):
        inner = [
            part
            for value in inner
            if isinstance(value, (list, dict))
            for part in (value.values() if isinstance(value, dict) else value)
        ]
        if not inner:
            return
    raise HistoryError(_TOO_DEEP)


_EXAMPLE: Final = '{"process": 0, "type": "invoke", "f": "read"}'
_TOO_DEEP: Final = f"values are nested more than {DEPTH_MAX} deep"
