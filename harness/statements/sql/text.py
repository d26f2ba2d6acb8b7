"""The text of SQL statements: their parameters, passwords, values and shapes.

Everything here rests on `pieces`, which follows the lexical rules of PostgreSQL (section 4.1 of its manual).
So a `$1` in a string is no parameter, and a quote in a comment begins no string.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Final, Literal, cast

from stormcellar import passwords

CACHED: Final = 4_096

Kind = Literal["code", "comment", "string", "number", "parameter"]

_PIECE: Final = re.compile(
    r"""(?P<code>(?: "[^"]*" | (?![eEbBxXnN]'|[uU]&')[^\W\d][\w$]*
        | [^'"$\w/.-] | -(?!-) | /(?!\*) | \.(?!\d) )++)
    | (?P<comment>--[^\n\r]* | /\*(?:/\*.*?\*/|.)*?\*/)
    | (?P<string>[eE]'(?:[^'\\]|\\.|'')*+' | (?:[bBxXnN]|[uU]&)?'(?:[^']|'')*+'
        | \$(?P<tag>[^\W\d]\w*|)\$.*?\$(?P=tag)\$)
    | (?P<number>(?:\d+\.?\d*|\.\d+)(?:[eE][-+]?\d+)?)
    | (?P<parameter>\$\d+)
    | .""",
    re.VERBOSE | re.DOTALL,
)
_STATEMENT: Final = re.compile(r'(?:"[^"]*"|[^;])+')
_MAY_HAVE_PASSWORD: Final = re.compile(rf"{passwords.NAME}|crypt\s*\(|://", re.IGNORECASE)
_BEFORE_PASSWORD: Final = re.compile(
    rf"""(?:{passwords.NAME}"?\s*(?:=|<>|!=|LIKE)?\s*(?:\w*\(\s*)*|\bcrypt\s*\(\s*)$""", re.IGNORECASE
)
_INSERT: Final = re.compile(r"\bINSERT\s+INTO\s[^(]+\(([^)]*)\).*?\b(?:VALUES|UNNEST)\b", re.I | re.DOTALL)
_CAST: Final = (
    r'::(?:"[^"]*"|[\w.]+)(?: (?:PRECISION|VARYING))?(?:\(\?(?:, ?\?)?\))?'
    r"(?: WITH(?:OUT)? TIME ZONE)?(?:\[\])*"
)
_TO_SHAPE: Final = [
    (re.compile(pattern, re.IGNORECASE), replacement)
    for pattern, replacement in (
        (r"(?<!IS )(?<!NOT )\b(?:NULL|TRUE|FALSE)\b|\$\d+", "?"),
        (r"([(\[]) ", r"\1"),
        (r"([=<>(\[,+*/-] ?)-\?", r"\1?"),
        (r"ARRAY\[\?(?:, ?\?)*\]", "?"),
        (rf"\?(?:{_CAST})+", "?"),
        (r"\bIN \(\?(?:, ?\?)+\)", "IN (?)"),
        (r"(\(\?(?:, ?\?)*\))(?:, ?\1)+", r"\1"),
        (
            r"((?:^|; )(?:(?:RELEASE |ROLLBACK TO )?SAVEPOINT|RELEASE|ROLLBACK TO|DEALLOCATE|PREPARE|EXECUTE"
            r"""|DECLARE|CLOSE|(?:FETCH|MOVE) [^;]*?\b(?:FROM|IN)) )(?!ALL\b)(?:"[^"]*"|\w+)""",
            r"\1?",
        ),
    )
]
_CHATTER: Final = re.compile(
    r"""$ | (?:SHOW|DEALLOCATE|DISCARD\ ALL)\b
    | SELECT\ pg_advisory_unlock_all\(\);
    | SET\ (?:SESSION\ )?(?:TIME\ ZONE|NAMES|DATESTYLE|client_encoding|extra_float_digits|application_name)\b
    | SELECT\ (?:pg_catalog\.)?(?:version|current_schema)\(\)$
    | (?:SELECT|WITH)\b.*\b(?:FROM|JOIN)\ (?:pg_catalog\.)?pg_type\b
    | SELECT\ CAST\(\?\ AS\ VARCHAR\(\?\)\)\ AS\ anon_1$""",
    re.IGNORECASE | re.VERBOSE,
)
_RESETS: Final = re.compile(r"(?:CLOSE|UNLISTEN|RESET|SET|BEGIN|COMMIT|ROLLBACK)\b", re.IGNORECASE)
"""What may follow chatter in the same message."""
_CHANGES: Final = re.compile(r"\b(?:INSERT|UPDATE|DELETE|MERGE)\b", re.IGNORECASE)
_PING: Final = re.compile(r"\s*SELECT 1[\s;]*$", re.IGNORECASE)
_DRIVER_SETTING: Final = re.compile(r"\s*SELECT\b.*\bset_config\('(?:TimeZone|jit)'", re.I | re.DOTALL)


def pieces(sql: str) -> Iterator[tuple[Kind, str]]:
    """Splits a statement, so that the texts of the pieces add up to it."""
    for found in _PIECE.finditer(sql):
        yield cast(Kind, found.lastgroup or "code"), found[0]


def bound(sql: str, literals: Sequence[str]) -> str:
    """The statement with these literals in the places of `$1`, `$2` and so on."""
    if not literals:
        return sql
    kinds, texts = map(list, zip(*pieces(sql), ("code", ""), strict=True))
    for place, kind in enumerate(kinds):
        if kind == "parameter" and 0 < (number := int(texts[place][1:])) <= len(literals):
            literal = literals[number - 1]
            # `1-$1` must not begin a comment, and a cast binds more tightly than a sign.
            is_ambiguous = texts[place - 1].endswith("-") or texts[place + 1].startswith("::")
            texts[place] = f"({literal})" if literal.startswith("-") and is_ambiguous else literal
    return "".join(texts)


def masked(sql: str) -> str:
    """Masks the strings that are assigned to a password, compared with one, or inserted as one."""
    if not _MAY_HAVE_PASSWORD.search(sql):
        return sql
    insert = _INSERT.search(sql)
    secret = [passwords.is_password(name.strip(' "\n')) for name in insert[1].split(",")] if insert else []
    shown: list[str] = []
    start = depth = column = 0
    for kind, text in pieces(sql):
        if kind == "code" and insert:
            for sign in re.findall(r"[(),\[\]]", text[max(0, insert.end() - start) :]):
                depth += (sign in "([") - (sign in ")]")
                column = column + (sign == "," and depth == 1) if depth > 0 else 0
        start += len(text)
        if kind == "string":
            is_inserted = depth > 0 and column < len(secret) and secret[column]
            is_secret = is_inserted or (shown and _BEFORE_PASSWORD.search(shown[-1][-100:]))
            text = passwords.masked_string(text) if is_secret else passwords.masked(text)
        shown.append(text)
    return "".join(shown)


def separated(sql: str) -> tuple[str, list[str]]:
    """The statement on one line, without comments, and with `$1`, `$2` and so on in the places of its strings
    and numbers. The list has those, as they are written."""
    template: list[str] = []
    values: list[str] = []
    for kind, text in pieces(sql):
        if kind in ("code", "comment"):
            template.append(text if kind == "code" else " ")
        else:
            values.append(text)
            template.append(f"${len(values)}")
    return " ".join("".join(template).split()).rstrip("; "), values


def statements(template: str) -> list[str]:
    """Splits a template or a shape at its semicolons."""
    return [statement.strip() for statement in _STATEMENT.findall(template)]


def plain_comment(comment: str) -> str:
    """Rewrites a comment of MySQL or SQLite, so that it ends in the same place for `pieces`. Their comments
    do not nest, and only a line feed ends one that begins with dashes."""
    if comment.startswith("/*"):
        return f"/*{comment[2:-2].replace('/*', '/ *').removesuffix('/')}*/"
    return comment.replace("\r", " ")


def unquoted(literal: str) -> str:
    """The value of a number or of an ordinary string."""
    return literal[1:-1].replace("''", "'") if literal.startswith("'") else literal


@lru_cache(CACHED)
def shape(sql: str) -> str:
    """The statement with `?` for each value, list of values, and name of a savepoint or cursor."""
    return _shape(separated(sql)[0])


@lru_cache(CACHED)
def _shape(template: str) -> str:
    for pattern, replacement in _TO_SHAPE:
        template = pattern.sub(replacement, template)
    return template


@lru_cache(CACHED)
def _has_chatters_shape(shape: str) -> bool:
    if not _CHATTER.match(shape) or _CHANGES.search(shape):
        return False
    return all(_CHATTER.match(later) or _RESETS.match(later) for later in statements(shape)[1:])


def is_chatter(sql: str) -> bool:
    """Whether drivers send this by themselves, to learn about the server or to look after a connection."""
    return _has_chatters_shape(shape(sql)) or _PING.match(sql) is not None


def is_drivers_setting(sql: str) -> bool:
    """Whether this sets what Django or asyncpg sets by itself. Only the values tell, and not the shape."""
    return _DRIVER_SETTING.match(sql) is not None
