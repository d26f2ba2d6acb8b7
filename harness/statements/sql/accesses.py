"""Finds the tables and rows that an SQL statement uses, with the parser sqlglot.

Parsing takes a millisecond or more, so a statement is parsed once with placeholders, and its values are
filled in afterwards.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

import sqlglot
from sqlglot import exp

from stormcellar.harness.statements.accesses import EVERYTHING, Access, Use
from stormcellar.harness.statements.sql import text as sql_text

ADVISORY_LOCK: Final = "advisory lock"
_WITHOUT_DATA: Final = re.compile(
    r"$|(BEGIN|START|COMMIT|END|ROLLBACK|ABORT|SAVEPOINT|RELEASE|SET|RESET|SHOW|LISTEN|UNLISTEN|NOTIFY|FETCH"
    r"|MOVE|CLOSE|DEALLOCATE|DISCARD|PREPARE)\b",
    re.IGNORECASE,
)
_QUERY: Final = re.compile(
    r"(?:DECLARE .*? FOR )?((?:\(|(?:SELECT|WITH|INSERT|UPDATE|DELETE|MERGE|VALUES)\b).*)", re.I
)
_LOCK: Final = re.compile(r"LOCK (?:TABLE )?(?:ONLY )?(.*?)(?: IN .*| NOWAIT)?$", re.IGNORECASE)
_TABLE_COMMAND: Final = re.compile(r"[ (]TABLE ", re.IGNORECASE)
"""sqlglot takes `(TABLE t)` for a column or a table with an alias."""
_HARMLESS: Final = re.compile(
    r"pg_|jsonb?_|array_|txid_|hashtext|uuid_generate_v|(next|curr|last)val$|gen_(random_uuid|random_bytes|salt)$"
    r"|to_(ascii|char|date|hex|jsonb?|number|regclass|regtype|timestamp|tsquery|tsvector)$"
    r"|make_(date|interval|time|timestamp|timestamptz)$|(clock|statement|transaction)_timestamp$"
    r"|(set_config|current_setting|timezone|age|row_to_json|cardinality|num_nonnulls)$"
)
"""Functions of PostgreSQL that sqlglot does not know. Any other one may be the user's, and change
anything."""
_ANYTHING: Final = Access("write", EVERYTHING)


class Slot(NamedTuple):
    """The place of a value among those of a statement. `is_list` is true for an array after `ANY`."""

    place: int
    sign: str = ""
    is_list: bool = False


Rows = dict[str, list[Slot | str]]


class Pattern(NamedTuple):
    """An access whose rows are still to be filled in."""

    access: Access
    rows: Mapping[str, Sequence[Slot | str]] = {}


def accesses(sql: str) -> list[Access]:
    """A statement that cannot be parsed counts as a write of everything."""
    template, values = sql_text.separated(sql)
    return [
        access._replace(rows={column: tuple(_filled(slots, values)) for column, slots in rows.items()})
        for access, rows in _patterns(template)
    ]


def _filled(slots: Sequence[Slot | str], values: Sequence[str]) -> Iterator[str]:
    for slot in slots:
        if isinstance(slot, str):
            yield slot
        elif slot.is_list:
            items = re.findall(r'"((?:[^"\\]|\\.)*)"|([^{},]+)', sql_text.unquoted(values[slot.place]))
            yield from (re.sub(r"\\(.)", r"\1", quoted) or plain.strip() for quoted, plain in items)
        else:
            yield slot.sign + sql_text.unquoted(values[slot.place])


@lru_cache(sql_text.CACHED)
def _patterns(template: str) -> list[Pattern]:
    return [pattern for statement in template.split(";") for pattern in _of_statement(statement.strip())]


def _of_statement(statement: str) -> list[Pattern]:
    if _WITHOUT_DATA.match(statement):
        return []
    if lock := _LOCK.match(statement):
        names = [name.strip().rpartition(".")[2] for name in lock[1].split(",")]
        return [Pattern(Access("lock", name[1:-1] if name[:1] == '"' else name.lower())) for name in names]
    if (query := _QUERY.match(statement)) is None:
        return [Pattern(_ANYTHING)]
    try:
        tree = sqlglot.parse_one(re.sub(r"(::\w+)\(\$\d+(, ?\$\d+)?\)", r"\1", query[1]), "postgres")
        if _TABLE_COMMAND.search(statement) or tree.find(exp.Command):
            return [Pattern(_ANYTHING)]
        return [*_of_tables(tree), *_of_functions(tree)]
    except (sqlglot.errors.SqlglotError, RecursionError):
        return [Pattern(_ANYTHING)]


def _of_functions(tree: exp.Expr) -> Iterator[Pattern]:
    for call in tree.find_all(exp.Anonymous):
        name = call.name.lower()
        if "advisory" in name and name.startswith("pg_"):
            keys = {f"#{number}": _values([key]) for number, key in enumerate(call.expressions, 1)}
            yield Pattern(Access("lock", ADVISORY_LOCK), {key: slots for key, slots in keys.items() if slots})
        elif not _HARMLESS.match(name):
            yield Pattern(_ANYTHING)


def _of_tables(tree: exp.Expr) -> Iterator[Pattern]:
    for table in tree.find_all(exp.Table):
        query = table.find_ancestor(exp.Select, exp.Insert, exp.Update, exp.Delete, exp.Merge)
        is_table = isinstance(table.this, exp.Identifier) and not isinstance(table.parent, exp.Lock)
        if not is_table:
            continue
        name = _name(table.this)
        if query is None or isinstance(table.parent, exp.Into):
            yield Pattern(_ANYTHING)
        elif isinstance(query, exp.Merge) and query.this is table:
            yield Pattern(Access("write", name))
        elif isinstance(query, exp.Insert) and query.this in (table, table.parent):
            yield _insert(query, name)
        elif isinstance(query, exp.Update) and query.this is table:
            yield _update(query, name, _conditions(query, table))
        elif isinstance(query, exp.Delete) and query.this is table:
            yield Pattern(Access("delete", name), _conditions(query, table))
        elif not _is_cte(table):
            use: Use = "lock" if _is_locked(table) else "read"
            rows = _conditions(query, table)
            is_exact = len(rows) == len(_conjuncts(query)) and not query.args.get("joins")
            yield Pattern(Access(use, name, columns=_returned(query, table), is_exact=is_exact), rows)


def _is_cte(table: exp.Table) -> bool:
    """Without `RECURSIVE`, the name of a CTE still means the table within that CTE and the earlier ones."""
    inner: exp.Expr = table
    while not table.db and (outer := inner.parent) is not None:
        if isinstance(outer, exp.With):
            visible = outer.expressions if outer.recursive else outer.expressions[: inner.index]
        else:
            clause = outer.args.get("with") or outer.args.get("with_")
            visible = [] if clause is None or clause is inner else clause.expressions
        if any(_name(cte.args["alias"].this) == _name(table.this) for cte in visible):
            return True
        inner = outer
    return False


def _is_locked(source: exp.Expr) -> bool:
    """`FOR UPDATE` also applies to the subqueries in a `FROM` clause."""
    query = source.find_ancestor(exp.Select)
    if query is None:
        return False
    if query.args.get("locks"):
        return True
    outer = query.parent
    return outer is not None and isinstance(outer.parent, exp.From | exp.Join) and _is_locked(outer)


def _insert(query: exp.Insert, name: str) -> Pattern:
    source, conflict = query.expression, query.args.get("conflict")
    tuples = source.expressions if isinstance(source, exp.Values) else [source] if source else []
    by_column = list(zip(*[each.expressions for each in tuples], strict=False))
    alias = query.this.args.get("alias")
    named = query.this.expressions or (alias.columns if alias else [])
    columns = [_name(each) for each in named] or [f"#{number + 1}" for number in range(len(by_column))]
    rows = {
        column: slots for column, each in zip(columns, by_column, strict=False) if (slots := _values(each))
    }
    if conflict is None or not conflict.expressions:
        return Pattern(Access("insert", name), rows)
    keys = {
        _name(each)
        for key in conflict.args.get("conflict_keys") or ()
        for each in key.find_all(exp.Identifier)
    }
    return Pattern(Access("write", name), {column: rows[column] for column in rows if column in keys})


def _update(query: exp.Update, name: str, rows: Rows) -> Pattern:
    """A row belongs to the update with the values that it has before, and with those that it has after."""
    assigned, overwritten = set(), set()
    for assignment in query.expressions:
        slots = _values([assignment.expression])
        for column in [_name(each.this) for each in assignment.this.find_all(exp.Column)]:
            assigned.add(column)
            if slots or isinstance(assignment.expression, exp.Null):
                overwritten.add(column)
            if (before := rows.pop(column, None)) and slots:
                rows[column] = before + slots
    return Pattern(Access("update", name, {}, frozenset(assigned), frozenset(overwritten)), rows)


def _conditions(query: exp.Expr, table: exp.Table) -> Rows:
    """The conditions `column = value` and `column IN (values)` that every row of the table must meet."""
    rows: Rows = {}
    for condition in _conjuncts(query):
        match condition:
            case exp.In() if _belongs(condition.this, query, table):
                rows[_name(condition.this.this)] = _values(condition.expressions)
            case exp.EQ():
                for column, value in ((condition.left, condition.right), (condition.right, condition.left)):
                    if _belongs(column, query, table):
                        rows[_name(column.this)] = _values([value])
    return {column: slots for column, slots in rows.items() if slots}


def _conjuncts(query: exp.Expr) -> list[exp.Expr]:
    """The conditions that `AND` joins in the `WHERE` clause."""
    found: list[exp.Expr] = []
    pending = [where.this] if (where := query.args.get("where")) else []
    while pending:
        if isinstance(condition := pending.pop().unnest(), exp.And):
            pending += [condition.right, condition.left]
        else:
            found.append(condition)
    return found


def _returned(query: exp.Expr, table: exp.Table) -> frozenset[str]:
    selected = [each.unalias() for each in query.expressions] if isinstance(query, exp.Select) else []
    if any(isinstance(each, exp.Star) for each in selected):
        return frozenset({EVERYTHING})
    return frozenset(_name(each.this) for each in selected if _belongs(each, query, table))


def _belongs(column: exp.Expr, query: exp.Expr, table: exp.Table) -> bool:
    """Whether this is a column of the table. Without its table's name, it must be the only table."""
    if not isinstance(column, exp.Column):
        return False
    if column.table:
        return column.table.lower() == table.alias_or_name.lower()
    others = ("joins", "using") if isinstance(query, exp.Select) else ("joins", "using", "from", "from_")
    return not any(map(query.args.get, others))


def _values(expressions: Sequence[exp.Expr]) -> list[Slot | str]:
    """Returns nothing unless all of them are constants."""
    found = [_value(each) for each in expressions]
    return [slot for slots in found for slot in slots] if all(found) else []


def _value(value: exp.Expr) -> list[Slot | str]:
    match value:
        case exp.Parameter():
            return [Slot(int(value.name) - 1)]
        case exp.Boolean():
            return [str(value.this).lower()]
        case exp.Cast() | exp.Paren():
            return _value(value.this)
        case exp.Neg():
            return [slot._replace(sign="-") for slot in _value(value.this) if isinstance(slot, Slot)]
        case exp.Any() if array := value.find(exp.Array):
            return _values(array.expressions)
        case exp.Any():
            return [slot._replace(is_list=True) for slot in _value(value.this) if isinstance(slot, Slot)]
    return []


def _name(identifier: exp.Expr) -> str:
    """PostgreSQL folds a name to lower case unless it is quoted."""
    return identifier.name if identifier.args.get("quoted") else identifier.name.lower()
