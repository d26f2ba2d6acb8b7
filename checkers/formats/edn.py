"""EDN (https://github.com/edn-format/edn), as far as recorded histories use it.

Read: nil, booleans, numbers, strings, characters, keywords, symbols, vectors, lists, sets, maps, comments,
`#_` discards, and tagged values without their tags. Vectors and lists become lists, sets sorted lists, maps
dicts with string keys (`SpelledKeys`).
A keyword becomes a string with its colon (":x"), and such a string is written as a
keyword. Exact numbers (`1.5M`) that are neither integers nor written like a double become text, as do ratios
and anything else that is no number, although it begins with a digit. Not supported: metadata.

The tokenizer is one regular expression that skips no character, so invalid text shows up as an invalid token.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable
from decimal import MAX_EMAX, MIN_EMIN, Context, Decimal, InvalidOperation
from typing import Any, Final

from stormcellar.checkers.history import HistoryError, SpelledKeys

TOKEN: Final = re.compile(
    r'"[^"\\]*(?:\\.[^"\\]*)*"'  # a string
    r"|[^\s,;\"\[\](){}#\\]+[^\s,;\"\[\](){}]*"  # a number, keyword or symbol
    r"|[\[\](){}]"
    r"|;[^\n]*"
    r"|#<[^<>\n]*>"  # an object, as old versions of Clojure print it
    r"|#_|#\{|##?[^\s,;\"\[\](){}]*"  # a discard, a set, a tag or ##NaN
    r"|\\(?:[a-zA-Z][a-zA-Z0-9]*|.)?"  # a character
    r'|"',  # a string that does not end
    re.DOTALL,
)
DEPTH_MAX: Final = 64
"""Of the value of an operation."""

_AROUND_VALUE: Final = 2
"""An operation and a pair of key and value are around it."""


_CLOSES: Final = {"[": "]", "(": ")", "{": "}", "#{": "}"}
_NAMES: Final = {"[": "vector", "(": "list", "{": "map", "#{": "set"}
_CHARACTERS: Final = {
    "newline": "\n",
    "space": " ",
    "tab": "\t",
    "return": "\r",
    "formfeed": "\f",
    "backspace": "\b",
}
_ESCAPES: Final = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f", '"': '"', "\\": "\\", "/": "/"}
_ESCAPE: Final = re.compile(r"\\(u[0-9a-fA-F]{4}|.)", re.DOTALL)
_CODE: Final = re.compile("u[0-9a-fA-F]{4}")
_INTEGER: Final = re.compile(r"[+-]?[0-9]+N?")
_HEXADECIMAL: Final = re.compile(r"[+-]?0[xX][0-9a-fA-F]+N?")
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_FLOAT: Final = re.compile(r"[+-]?[0-9]+(?:\.[0-9]*)?(?:[eE][+-]?[0-9]+)?M?")
_KEYWORD: Final = re.compile(r":[^\s,;\"\[\](){}#\\:/][^\s,;\"\[\](){}\\]*")
_DIGITS_MAX: Final = 1000
_NORMAL: Final = Context(prec=_DIGITS_MAX, Emin=MIN_EMIN, Emax=MAX_EMAX)
_DISCARD: Final = object()
_CACHE_MAX: Final = 1 << 16


class EdnError(HistoryError):
    """Invalid EDN. `token` counts the tokens of the text fed before the error."""

    def __init__(self, sentence: str, token: int) -> None:
        super().__init__(sentence)
        self.token = token


class Parser:
    """An incremental parser.

    `feed` returns the completed top-level values, each with the number of its last token. `inside_one`: a
    top-level vector or list is entered instead of built, so that a history that is one large vector is
    returned map by map."""

    def __init__(self, inside_one: bool = False) -> None:
        self._inside_one = inside_one
        self._begun = False
        self._entered: str | None = None
        self._finished = False
        self._stack: list[tuple[str, list[Any]]] = []
        self._top: list[Any] = []
        self._atoms: dict[str, Any] = {}
        self._discards = False
        self._namespaces: dict[int, str] = {}
        """Those of open maps, by the number of collections around the map."""
        self.pending = 0
        """The number of characters fed since the last top-level value was completed."""

    def feed(self, tokens: list[str]) -> list[tuple[Any, int]]:
        top, stack, atoms, namespaces = self._top, self._stack, self._atoms, self._namespaces
        done: list[tuple[Any, int]] = []
        number = -1
        try:
            for number, token in enumerate(tokens):
                if token in atoms:
                    top.append(atoms[token])
                elif token in _CLOSES:
                    if not stack and self._enter(token):
                        continue
                    stack.append((token, top))
                    if len(stack) > DEPTH_MAX + _AROUND_VALUE:
                        raise ValueError(f"values are nested more than {DEPTH_MAX} deep")
                    top = []
                    continue
                elif token in ("}", "]", ")"):
                    if not stack:
                        self._leave(token)
                        continue
                    opened, outer = stack.pop()
                    if _CLOSES[opened] != token:
                        raise ValueError(f"{token!r} closes a {_NAMES[opened]}")
                    value = _collection(opened, self._kept(top))
                    if namespaces and len(stack) in namespaces:
                        value = _qualified(namespaces.pop(len(stack)), value)
                    outer.append(value)
                    top = outer
                elif token[0] == ";":
                    continue
                elif token == "#_":
                    self._discards = True
                    top.append(_DISCARD)
                    continue
                elif token[0] == "#" and token[1:2] not in ("#", "<", "'"):
                    if token[1:2] == ":":
                        namespaces[len(stack)] = token[1:]
                    continue
                else:
                    value = atom(token)
                    if len(atoms) >= _CACHE_MAX:
                        atoms.clear()
                    atoms[token] = value
                    top.append(value)
                if not stack:
                    self._outermost(top, number, done)
        except ValueError as error:
            raise EdnError(str(error), number) from None
        self._top = top
        self.pending = 0 if done else self.pending + sum(map(len, tokens))
        return done

    @property
    def is_between_lines(self) -> bool:
        """Whether the next token begins a top-level value, outside of a vector of them."""
        return not (self._stack or self._top or self._namespaces) and self._entered is None

    def end(self) -> None:
        """ValueError if a value is incomplete."""
        if self._stack or (self._entered is not None and not self._finished):
            name = _NAMES[self._stack[-1][0] if self._stack else str(self._entered)]
            raise ValueError(f"the file ends inside a {name}: it may have been cut off")
        if self._top:
            raise ValueError("the file ends after a discard")

    def _outermost(self, top: list[Any], number: int, done: list[tuple[Any, int]]) -> None:
        if self._finished:
            raise ValueError("something follows the vector of operations")
        self._begun = True
        kept = self._kept(top)
        if kept:
            done.append((kept.pop(), number))
            top.clear()
        elif top.count(_DISCARD) * 2 == len(top):
            top.clear()

    def _enter(self, token: str) -> bool:
        if not self._inside_one or self._begun or token not in "[(":
            return False
        self._begun = True
        self._entered = token
        return True

    def _leave(self, token: str) -> None:
        if self._entered is None or self._finished or _CLOSES[self._entered] != token:
            raise ValueError(f"{token!r} closes nothing")
        self._finished = True

    def _kept(self, items: list[Any]) -> list[Any]:
        if not self._discards or _DISCARD not in items:
            return items
        kept = []
        discards = 0
        for item in items:
            if item is _DISCARD:
                discards += 1
            elif discards:
                discards -= 1
            else:
                kept.append(item)
        return kept


def read_edn(text: str) -> Any:
    """The one value in `text`; HistoryError if there is none, or more than one."""
    parser = Parser()
    done = parser.feed(TOKEN.findall(text))
    try:
        parser.end()
    except ValueError:
        raise HistoryError(f"{text[:60]!r} is not a whole EDN value") from None
    if len(done) != 1:
        raise HistoryError(f"one EDN value is expected, not {text[:60]!r}")
    return done[0][0]


def atom(token: str) -> Any:
    """The value of a token that is not a bracket; ValueError if it is invalid."""
    first = token[0]
    if first == ":":
        return token
    if first == '"':
        if len(token) == 1:
            raise ValueError("a string is not closed")
        return _joined(_ESCAPE.sub(_unescape, token[1:-1])) if "\\" in token else token[1:-1]
    if first.isdigit() or (first in "+-" and token[1:2].isdigit()):
        return _number(token)
    if first == "\\":
        return _character(token[1:])
    if token in _CONSTANTS:
        return _CONSTANTS[token]
    if token.isprintable():
        return token
    raise ValueError(f"{token[:20]!r} is not EDN")


_CONSTANTS: Final = {
    "nil": None,
    "true": True,
    "false": False,
    "##Inf": math.inf,
    "##-Inf": -math.inf,
    "##NaN": math.nan,
}


def _joined(text: str) -> str:
    """Joins the two halves of characters beyond U+FFFF, which Java escapes one by one."""
    if text.isascii() or not _SURROGATE.search(text):
        return text
    return text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")


def _number(token: str) -> int | float | str:
    if len(token) > _DIGITS_MAX:
        raise ValueError("a number has more than 1,000 digits")
    if _INTEGER.fullmatch(token):
        return int(token.rstrip("N"))
    if _FLOAT.fullmatch(token):
        return _exact(token) if token[-1] == "M" else float(token)
    if _HEXADECIMAL.fullmatch(token):
        return int(token.rstrip("N"), 16)
    if token.isprintable():
        return token
    raise ValueError(f"{token[:40]!r} is not EDN")


def _exact(token: str) -> int | float | str:
    """The value of a number with the suffix M, which equals all other spellings of the same number."""
    try:
        number = Decimal(token[:-1])
    except InvalidOperation:  # an exponent of 19 digits
        return token
    if not number:
        return 0
    if abs(number.adjusted()) < _DIGITS_MAX:
        numerator, denominator = number.as_integer_ratio()
        if denominator == 1:
            return numerator
        if Decimal(repr(float(number))) == number:
            return float(number)
    return f"{number.normalize(_NORMAL)}M"


def _character(name: str) -> str:
    if len(name) == 1:
        return name
    if _CODE.fullmatch(name):
        return _joined(chr(int(name[1:], 16)))
    if name in _CHARACTERS:
        return _CHARACTERS[name]
    raise ValueError(f"\\{name[:20]} is not a character")


def _unescape(match: re.Match[str]) -> str:
    code = match[1]
    if len(code) == 5:
        return chr(int(code[1:], 16))
    if code in _ESCAPES:
        return _ESCAPES[code]
    raise ValueError(f"\\{code} is not an escape")


def _collection(opened: str, items: list[Any]) -> Any:
    if opened == "{":
        return map_of(items)
    if opened == "#{":
        return sorted(items, key=_set_order)
    return items


def map_of(items: list[Any]) -> dict[str, Any]:
    """The map with these alternating keys and values; ValueError if an entry would be lost."""
    if len(items) % 2:
        raise ValueError("a map has a key without a value")
    keys = items[::2]
    if all(type(key) is str for key in keys):
        found = dict(zip(keys, items[1::2], strict=True))
    else:
        names = [key if isinstance(key, str) else edn(key) for key in keys]
        found = spelled = SpelledKeys(zip(names, items[1::2], strict=True))
        spelled.not_text = frozenset(name for name, key in zip(names, keys, strict=True) if name is not key)
    if len(found) < len(keys):
        raise ValueError("a map has two keys that are equal, or that differ only in their quotes")
    return found


def _qualified(namespace: str, value: Any) -> dict[str, Any]:
    """`#:a{:b 1, :_/c 2}` is `{:a/b 1, :c 2}`."""
    if not isinstance(value, dict):
        raise ValueError(f"#{namespace[:40]} must be followed by a map")
    return {_in_namespace(namespace, key): item for key, item in value.items()}


def _in_namespace(namespace: str, key: str) -> str:
    if not key.startswith(":") or "/" in key:
        return f":{key[3:]}" if key.startswith(":_/") else key
    return f"{namespace}/{key[1:]}"


def _set_order(item: Any) -> tuple[int, float, str]:
    """Numbers by value, then everything else by its text."""
    if isinstance(item, (int, float)) and not isinstance(item, bool):
        return (0, item, "")
    return (1, 0, edn(item))


def edn(value: Any) -> str:
    """`value` as EDN, on one line."""
    if value is None:
        return "nil"
    if value is True or value is False:
        return "true" if value else "false"
    if isinstance(value, str):
        return value if _KEYWORD.fullmatch(value) else f'"{value.translate(_QUOTED)}"'
    if isinstance(value, int):
        return str(value)
    if isinstance(value, float):
        return repr(value) if math.isfinite(value) else _NOT_FINITE[str(value)]
    if isinstance(value, dict):
        bare = getattr(value, "not_text", ())
        return "{" + ", ".join(f"{k if k in bare else edn(k)} {edn(item)}" for k, item in value.items()) + "}"
    if isinstance(value, Iterable):
        return "[" + " ".join(edn(item) for item in value) + "]"
    raise HistoryError(f"a {type(value).__name__} cannot be written as EDN: {value!r}")


_NOT_FINITE: Final = {"nan": "##NaN", "inf": "##Inf", "-inf": "##-Inf"}
_QUOTED: Final = {code: f"\\u{code:04x}" for code in (*range(32), 127)} | str.maketrans(
    {"\\": "\\\\", '"': '\\"', "\n": "\\n", "\t": "\\t", "\r": "\\r"}
)
