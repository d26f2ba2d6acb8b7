"""What a statement uses without naming it: through views, triggers, foreign keys, policies and functions.

We do not parse the code in a database. It counts as using each table and function whose name appears in it,
which errs on the side of a conflict.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, Literal, NamedTuple, Protocol, runtime_checkable

from stormcellar.harness.statements.accesses import EVERYTHING, Access, Use

_NAME: Final = re.compile(r'(?=(?:"([^"]+)"|(?<![\w$])([\w$]+))(\s*\()?)')
_WRITING: Final = frozenset({"insert", "update", "delete", "merge", "replace", "refresh", "lock", "share"})
_OPAQUE: Final = re.compile(
    r"\b(execute|truncate|create|alter|drop|lo_\w+|pg_\w*advisory\w*)\b", re.IGNORECASE
)
_VERB: Final = re.compile(r"\b(select|perform|insert|update|delete|merge|replace|call)\b", re.IGNORECASE)
_READING: Final = frozenset({"select", "perform"})


class Code(NamedTuple):
    """Something that runs when the `owner` is used. A `view` passes the use on, a `policy` applies to each
    use, and a `trigger` to each change. `source` is None if we cannot read it."""

    kind: Literal["function", "view", "policy", "trigger"]
    owner: str
    source: str | None


class Reference(NamedTuple):
    """A foreign key of `child` to these `columns` of `parent`. If it `cascades`, it changes the child.
    `column` is that of the child, unless the key has several."""

    parent: str
    columns: frozenset[str]
    child: str
    cascades: bool
    column: str = ""


class Facts(NamedTuple):
    """What one database reports. Names have no schema, as in an `Access`."""

    tables: Sequence[str] = ()
    code: Sequence[Code] = ()
    references: Sequence[Reference] = ()
    parts: Sequence[tuple[str, str]] = ()
    """Each partition or inheriting table, with its parent."""
    sequences: Sequence[tuple[str, str]] | None = None
    """Each table with each sequence from which its defaults draw, if we know them."""
    unique: Sequence[tuple[str, Sequence[str]]] = ()
    """Each table with the columns of each of its unique indexes."""


class Catalog:
    """The catalog of one server."""

    def __init__(self, databases: Iterable[Facts] = ()) -> None:
        self.databases = tuple(databases)
        self._tables: set[str] = set()
        self._code: dict[str, list[Code]] = {}
        self._references: list[Reference] = []
        self._parts: list[tuple[str, str]] = []
        self._sequences: dict[str, set[str]] | None = {}
        for facts in self.databases:
            if facts.sequences is None:
                self._sequences = None
            elif self._sequences is not None:
                for table, sequence in facts.sequences:
                    self._sequences.setdefault(table, set()).add(sequence)
            self._tables.update(facts.tables)
            self._references += facts.references
            self._parts += facts.parts
            for code in facts.code:
                self._code.setdefault(code.owner, []).append(code)
        self._links = {frozenset((key.parent, key.child)) for key in self._references}

    def are_linked(self, table: str, other: str) -> bool:
        """Whether one of them has a foreign key to the other."""
        return frozenset((table, other)) in self._links

    def unique_indexes(self, table: str) -> list[Sequence[str]]:
        """The columns of each."""
        return [columns for facts in self.databases for name, columns in facts.unique if name == table]

    def may_share_sequence(self, table: str, other: str) -> bool:
        if self._sequences is None:
            return True
        return not self._sequences.get(table, set()).isdisjoint(self._sequences.get(other, ()))

    def implied(self, statement: str, named: Sequence[Access]) -> list[Access]:
        """The further accesses of a statement, beside those that it has `named`."""
        found: dict[tuple[Use, str], Access] = {}
        called: set[Code] = set()
        pending = [*self._of_calls(statement, called)]
        for access in named:
            pending += self._caused_by(access, called)
        while pending:
            if (use := pending.pop()) not in found:
                found[use] = Access(*use, is_implied=True)
                pending += self._caused_by(found[use], called)
        return [found[use] for use in sorted(found)]

    def writing_functions(self, statement: str) -> list[str]:
        """The functions that a statement calls, and that may change or lock something."""
        called = dict.fromkeys(name for name, is_call in _names(statement) if is_call)
        return [
            name for name in called if any(use == "write" for use, _ in self._of_calls(f'"{name}"(', set()))
        ]

    def is_one_statement(self, function: str) -> bool:
        """Whether we know that a function or a procedure has no two statements that use tables."""
        sources = self._sources("function", function)
        if not sources or any(source is None or _OPAQUE.search(source) for source in sources):
            return False
        return sum(len(_VERB.findall(source or "")) for source in sources) <= 1

    def has_reading_trigger(self, table: str) -> bool:
        """Whether a change of the table may run a query, and then act on its result."""
        for source in self._sources("trigger", table):
            names = {name for name, _ in _names(source or "")}
            if source is None or (names & _READING and names & self._tables):
                return True
        return False

    def _sources(self, kind: str, owner: str) -> list[str | None]:
        """The owner's code of this kind, and that of all functions which it calls."""
        found = [code for code in self._code.get(owner, ()) if code.kind == kind]
        called: set[Code] = set()
        for code in found:
            list(self._of_calls(code.source or "", called))
        return [code.source for code in (*found, *called)]

    def _caused_by(self, access: Access, called: set[Code]) -> Iterator[tuple[Use, str]]:
        for part, whole in self._parts:
            if access.name == part:
                yield access.use, whole
            elif access.name == whole and part in self._code:
                yield access.use, part
        for key in self._references:
            if key.parent == access.name and _may_remove(access, key.columns):
                yield "write" if key.cascades else "read", key.child
        for code in self._code.get(access.name, ()):
            if code.kind == "view":
                yield from self._of_code(code, access.use, called)
            elif code.kind == "policy" or (code.kind == "trigger" and access.changes):
                yield from self._of_code(code, "read", called)

    def _of_code(self, code: Code, use: Use, called: set[Code]) -> Iterator[tuple[Use, str]]:
        if code.source is None or _OPAQUE.search(code.source):
            yield "write", EVERYTHING
            return
        names = {name for name, _ in _names(code.source)}
        for table in names & self._tables:
            yield "write" if names & _WRITING else use, table
        yield from self._of_calls(code.source, called)

    def _of_calls(self, text: str, called: set[Code]) -> Iterator[tuple[Use, str]]:
        for name, is_call in _names(text):
            for code in self._code.get(name, ()):
                if is_call and code.kind == "function" and code not in called:
                    called.add(code)
                    yield from self._of_code(code, "read", called)


@runtime_checkable
class HasCatalog(Protocol):
    """A `State` whose database can run code of its own."""

    def catalog(self) -> Catalog:
        """Raises `NotRestorable`."""


def _names(text: str) -> Iterator[tuple[str, bool]]:
    """Each word and each quoted name, also in lower case, and whether a parenthesis follows it."""
    for quoted, word, parenthesis in _NAME.findall(text):
        name = quoted or word
        yield name, bool(parenthesis)
        yield name.lower(), bool(parenthesis)


def _may_remove(access: Access, key: frozenset[str]) -> bool:
    """Whether a value of this key may be gone after the access."""
    if access.use == "update":
        return not access.columns or bool(access.columns & key)
    return access.use in ("delete", "write")
