"""The names of steps, which are the same in every run and at every node, and may be written in `--faults`.

A log line loses its time, level, numbers, paths, and whatever is in brackets or quotes. In JSON and logfmt,
its message is the field `msg` or `message`.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import NamedTuple

NAME_CHARS_MAX = 80
WORDS_MAX = 8
"""Of a log line. The beginning of a message says what has happened, and its end often has the particulars."""
PREFIX_CHARS_MAX = 80
"""A time that comes later is a part of the message."""
VARIANTS_MIN = 6
"""A word of a file's name varies if so many of the same length have stood in its place."""
TEMPLATES_MAX = 5000
LEVEL = re.compile("trace|debug|info|notice|note|log|warn|warning|error|severe|critical|fatal")

_LONG_WORD = re.compile(r"[A-Za-z0-9]{5,}")
_UUID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)
_NUMBER = re.compile(r"[0-9a-f]*[0-9][0-9a-f]*|[0-9a-f]{8,}", re.IGNORECASE)
_NUMBERED_WORD = re.compile(r"([a-z]+|[A-Z]+)[0-9]+")
_TIME = re.compile(r"\d\d:\d\d:\d\d\S*(?: [A-Z]{3,4}\b(?= [\[\d]| [A-Z]+:))?")
"""With the time zone that may follow."""
_MESSAGE_FIELD = re.compile(
    r'(?:"@?(?:msg|message)"\s*:\s*|\bmsg=)(?:"((?:[^"\\]|\\.)*)|(\S+))', re.IGNORECASE
)
_JSON_KEY = re.compile(r'"([^"\\]*)"\s*:')
_ENCLOSED = re.compile(r"""\[[^\[\]]*\]|\([^()]*\)|\{[^{}]*\}|"[^"]*"|(?<!\w)'[^']*'""")
_VALUE = re.compile(r"=\S*")
_PARTICULAR = re.compile(r"[0-9/@]|\b[0-9a-fA-F]{8,}\b")
_PACKAGE = re.compile(r"\b(?:[a-z]+\.){2,}(?=[A-Za-z])")
"""The beginning of a qualified name, which would leave no room for the message."""
_BINARY = re.compile(r"[\x00-\x08\x0e-\x1a\x1c-\x1f]")
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")


class StepName(NamedTuple):
    """Each of the `templates` has an `X` for each letter of one word, as in `sync.part.XXXXXX`. A step
    answers to all of them, so a name that one tracer has learned can be armed at another."""

    plain: str
    templates: tuple[str, ...] = ()

    def matches(self, name: str) -> bool:
        return name == self.plain or name in self.templates


NO_NAME = StepName("")


class FileNames:
    """Names the steps at files, and learns which words vary, because no pattern tells random letters from a
    word. If the variants already have the same plain name, as numbers do, they keep it."""

    def __init__(self, nodes: Collection[str] = ()) -> None:
        self._nodes = nodes
        self._variants: dict[str, tuple[set[str], set[str]]] = {}
        """The words and the plain names that each template has stood for."""
        self._varying: set[str] = set()

    def observe(self, kind: str, file: str) -> StepName:
        file = _UUID.sub("0", file)
        plain, templates = file_step(kind, file, self._nodes), []
        for word in _LONG_WORD.finditer(file):
            if not word[0].isdigit():
                blanked = file[: word.start()] + "X" * len(word[0]) + file[word.end() :]
                templates.append(file_step(kind, blanked, self._nodes))
                self._note(_file_of(templates[-1]), word[0], _file_of(plain))
        return StepName(plain, tuple(templates))

    def merged(self, name: StepName) -> str:
        return next((each for each in name.templates if _file_of(each) in self._varying), name.plain)

    def _note(self, template: str, word: str, plain: str) -> None:
        if template in self._varying:
            return
        if len(self._variants) >= TEMPLATES_MAX:
            self._variants.clear()
        words, names = self._variants.setdefault(template, (set(), set()))
        names.add(plain)
        if len(words) < VARIANTS_MIN:
            words.add(word)
        if len(words) == VARIANTS_MIN and len(names) > 1:
            self._varying.add(template)


def _file_of(step: str) -> str:
    return step.partition(".")[2]


def file_step(kind: str, path: str, nodes: Collection[str] = ()) -> str:
    """For example, `rename.N.snap.db`. Numbers, ids with a digit, and the names of `nodes` become `N`."""
    name = _without(nodes, _UUID.sub("0", path.rstrip("/").rpartition("/")[2]))
    name = re.sub(r"[A-Za-z0-9]+", lambda word: _masked(word[0]), name)
    name = re.sub(r"(?<![A-Za-z])N(?:[-_.]N(?![A-Za-z]))+", "N", name)
    return f"{kind}.{re.sub(r'[^A-Za-z0-9._-]+', '_', name) or '_'}"[:NAME_CHARS_MAX]


def log_step(output: str, nodes: Collection[str] = ()) -> str:
    """For example, `log.saved-snapshot-at-index`, after the first line of the `output`. It is empty if that
    has no words, is not text, or continues another line, as in a stack trace."""
    line = _COLOUR.sub("", output).lstrip("\r\n").partition("\n")[0]
    message = _message(line)
    if line.startswith("\t") or _BINARY.search(message):
        return ""
    count = 1
    while count:
        message, count = _ENCLOSED.subn(" ", message)
    parts = _VALUE.sub("", _without(nodes, message)).split()
    plain = _PACKAGE.sub("", " ".join(part for part in parts if not _PARTICULAR.search(part)))
    words = re.findall(r"[a-z]+", plain.lower().replace("'", ""))
    while words and len(words[0]) == 1:  # some logs abbreviate the level, or the role of the process
        del words[0]
    if len(words) > 1 and LEVEL.fullmatch(words[0]):
        del words[0]
    return f"log.{'-'.join(words[:WORDS_MAX])}"[:NAME_CHARS_MAX].rstrip("-") if words else ""


def _message(line: str) -> str:
    """A JSON object without a message is known by its keys."""
    field = _MESSAGE_FIELD.search(line)
    if field:
        return re.sub(r"\\[nt]", " ", field[1] or field[2] or "").replace('\\"', '"')
    if line.startswith('{"'):
        return " ".join(_JSON_KEY.findall(line))
    time = _TIME.search(line)
    return line[time.end() :] if time and time.start() < PREFIX_CHARS_MAX else line


def _masked(word: str) -> str:
    if _NUMBER.fullmatch(word):
        return "N"
    numbered = _NUMBERED_WORD.fullmatch(word)
    if numbered:
        return f"{numbered[1]}N"
    return word if word.isalpha() else "N"


def _without(nodes: Collection[str], text: str) -> str:
    for node in nodes:
        text = re.sub(rf"(?<![A-Za-z0-9]){re.escape(node)}(?![A-Za-z0-9])", "0", text)
    return text
