"""Jepsen's EDN histories: a vector or list of maps, or one map a line.

Objects that have neither a process nor an `f`, such as the phases of a run, are skipped, and the verdict
counts them. An operation without `:f` is a `txn`. A completion without `:process` must match exactly one
invocation.
"""

from __future__ import annotations

import codecs
from collections.abc import Sequence
from typing import Any, Final, NoReturn

from stormcellar.checkers.formats.builder import Builder
from stormcellar.checkers.formats.edn import TOKEN, EdnError, Parser, edn
from stormcellar.checkers.formats.edn_lines import OperationLines, maps_of_lines
from stormcellar.checkers.formats.source import LINE_BYTES_MAX, PIECE_BYTES, Source, refusal
from stormcellar.checkers.history import HistoryError, Op

_BLOCK_CHARS: Final = 1 << 14
"""A block with anything unusual in it is read slowly."""


def read_edn_history(source: Source, builder: Builder) -> None:
    """Reads in pieces, so that memory is bounded by the operations."""
    reader = _Reader(source, builder)
    decode = codecs.getincrementaldecoder("utf-8")().decode
    rest = ""
    while True:
        data = source.file.read(PIECE_BYTES)
        try:
            rest += decode(data, final=not data)
        except UnicodeDecodeError:
            reader.refuse(rest, "this is not UTF-8 text")
        rest = reader.read(rest, is_last=not data)
        if not data:
            break
        if len(rest) > LINE_BYTES_MAX or reader.parser.pending > LINE_BYTES_MAX:
            reader.refuse("", f"an operation is larger than {LINE_BYTES_MAX >> 20} MiB")
    try:
        reader.parser.end()
    except ValueError as error:
        reader.refuse("", error)


class _Reader:
    """Adds the operations in a text to `builder`. `line`: the number of lines read so far, and 1."""

    def __init__(self, source: Source, builder: Builder) -> None:
        self.parser = Parser(inside_one=True)
        self._lines = OperationLines()
        self._name = source.name
        self._builder = builder
        self._line = 1

    def refuse(self, before: str, sentence: object) -> NoReturn:
        """`before`: the text between the last line read and the defect."""
        raise refusal(self._name, self._line + before.count("\n"), sentence) from None

    def read(self, text: str, is_last: bool) -> str:
        """Returns the end of `text`, if it is incomplete."""
        at = 0
        while at < len(text):
            end = text.rfind("\n", at, at + _BLOCK_CHARS) + 1 or len(text)
            done = self._read_lines(text[at:end]) or self._read_tokens(
                text[at:end], is_last and end == len(text)
            )
            if not done:
                done = self._read_tokens(text[at:], is_last)
            if not done:
                break
            self._line += text.count("\n", at, at + done)
            at += done
        return text[at:]

    def _read_lines(self, text: str) -> int:
        """Returns the number of characters read: all or none."""
        is_plain = self.parser.is_between_lines
        ops = self._lines.read(text) if is_plain and not self._builder.fields.renames else None
        if ops:
            self._builder.fields.note(self._lines.names)
        forms: Sequence[Any] = ops or (maps_of_lines(text) if is_plain else None) or ()
        for number, form in enumerate(forms):
            try:
                self._builder.add_foreign(form if ops else self._op(form))
            except HistoryError as error:
                self.refuse("\n" * number, error)
        return len(text) if forms else 0

    def _read_tokens(self, text: str, is_last: bool) -> int:
        """Returns the number of characters read."""
        text, tokens = (text, TOKEN.findall(text)) if is_last else _whole_tokens(text)
        token = 0
        try:
            for form, last_token in self.parser.feed(tokens):
                token = last_token
                self._builder.add_foreign(self._op(form))
        except HistoryError as error:
            token = error.token if isinstance(error, EdnError) else token
            self.refuse(text[: _place(text, token)], error)
        return len(text)

    def _op(self, form: Any) -> Op | None:
        if not isinstance(form, dict):
            raise HistoryError(
                f"an operation is a map like {{:process 0, :type :invoke, :f :read}}, not {edn(form)[:60]}"
            )
        return self._builder.event(self._builder.fields.renamed(form))


def _whole_tokens(text: str) -> tuple[str, list[str]]:
    """The longest prefix of `text` that certainly consists of whole tokens, and these tokens."""
    cut = text.rfind("\n") + 1 or text.rfind("}") + 1 or text.rfind(" ") + 1
    tokens = TOKEN.findall(text, 0, cut)
    if '"' in tokens or (tokens and tokens[-1][0] == ";" and text[cut - 1] != "\n"):
        whole = tokens.index('"') if '"' in tokens else len(tokens) - 1
        cut = _place(text, whole)
        tokens = tokens[:whole]
    return text[:cut], tokens


def _place(text: str, number: int) -> int:
    """The position of the token with that number."""
    return next(match.start() for count, match in enumerate(TOKEN.finditer(text)) if count == number)


def to_edn(op: Op) -> str:
    """An event as a line of EDN for Jepsen and Knossos, without the newline. A key becomes the first half of
    a value `[key value]`, as in jepsen.independent; `:independent` marks it."""
    process = edn(f":{op.process}") if isinstance(op.process, str) else op.process
    fields = [f":process {process}", f":type :{op.type}", f":f {edn(f':{op.f}')}"]
    if op.key is None:
        fields.append(f":value {edn(op.value)}")
    else:
        fields.append(f":value [{edn(op.key)} {edn(op.value)}], :independent true")
    fields += [
        f":{name} {edn(node)}" for name, node in (("node", op.node), ("via", op.via)) if node is not None
    ]
    fields += [":roams true"] if op.roams else []
    fields += [":final? true"] if op.final is True else []
    fields += [f":level {edn(f':{op.level}')}"] if op.level else []
    fields += [f":position {edn(op.position)}"] if op.position is not None else []
    fields += [f":rebalance-log {edn(op.rebalance_log)}"] if op.rebalance_log is not None else []
    fields += [":seek-to-beginning? true"] if op.seeks_to_beginning else []
    if op.error is not None:
        fields.append(f":error {edn(op.error)}")
    if op.time != -1:
        fields.append(f":time {op.time}")
    if op.index != -1:
        fields.append(f":index {op.index}")
    return "{" + ", ".join(fields) + "}"
