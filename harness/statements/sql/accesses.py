"""Finds the tables and rows that an SQL statement uses, with the parser sqlglot.

Parsing takes a millisecond or more, so a statement is parsed once with the positions of its values in their
places, and the values are filled in afterwards.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import lru_cache
from typing import Final, NamedTuple

import sqlglot
from sqlglot import exp

from stormcellar.harness.statements.accesses import EVERYTHING, Access, Use
from stormcellar.harness.statements.sql import text as sql_text
from stormcellar.harness.statements.sql.dialects import POSTGRES, Dialect
from stormcellar.harness.statements.sql.outline import Answer, Outline

ADVISORY_LOCK: Final = "advisory lock"
_QUERY: Final = re.compile(r"\(|(?:SELECT|WITH|INSERT|UPDATE|DELETE|MERGE|VALUES)\b", re.IGNORECASE)
_LOCK: Final = re.compile(r"LOCK (?:TABLE )?(?:ONLY )?(.*?)(?: IN .*| NOWAIT)?$", re.IGNORECASE)
_REPLACE: Final = re.compile(r"(?:INSERT OR )?REPLACE (?:INTO )?", re.IGNORECASE)
_MISREAD: Final = re.compile(r"[ (]TABLE |\$\d+[a-z_]", re.IGNORECASE)
"""sqlglot takes `(TABLE t)` for a column or a table with an alias, and `sql_text` takes the first digits of a
name such as `2fa_codes` for a number."""
_QUOTED_OR_VALUE: Final = re.compile(r'"(?P<name>(?:[^"]|"")*)"|(?<![\w$])\$(?P<position>\d+)')
_NAME: Final = re.compile(
    r'(?P<is_type>::|\bAS )?(?P<schema>(?:(?:[\w$]+|"[^"]*") ?\. ?)*)'
    r'(?P<name>[\w$]+|"[^"]*")(?P<is_call> ?\()?',
    re.IGNORECASE,
)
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
    outline: Outline = Outline()
    new_values: Mapping[str, Sequence[Slot | str]] = {}


def accesses(sql: str, dialect: Dialect = POSTGRES) -> list[Access]:
    """Takes one or several statements with standard quotes. One that we do not understand writes
    everything."""
    patterns, values = _patterns_and_values(sql, dialect)
    if any(value.startswith("$") for value in values):  # these are parameters, whose values we do not know
        return [pattern.access._replace(is_exact=False) for pattern in patterns]
    return [_with_rows(pattern, values) for pattern in patterns]


def outlines(sql: str, dialect: Dialect = POSTGRES) -> list[tuple[Access, Outline]]:
    """The accesses with their outlines. Here, a parameter stays in the `rows` as it is written, such as
    `$2`."""
    patterns, values = _patterns_and_values(sql, dialect)
    found = []
    for pattern in patterns:
        new_values = {name: next(_filled(slots, values), "") for name, slots in pattern.new_values.items()}
        found.append((_with_rows(pattern, values), pattern.outline._replace(new_values=new_values)))
    return found


def _patterns_and_values(sql: str, dialect: Dialect) -> tuple[list[Pattern], list[str]]:
    template, values = sql_text.separated(sql)
    return _patterns(template, tuple(value[-1].isdigit() for value in values), dialect), values


def _with_rows(pattern: Pattern, values: Sequence[str]) -> Access:
    rows = {column: tuple(_filled(slots, values)) for column, slots in pattern.rows.items()}
    return pattern.access._replace(rows=rows)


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
def _patterns(template: str, are_numbers: Sequence[bool], dialect: Dialect) -> list[Pattern]:
    patterns: list[Pattern] = []
    for statement in sql_text.statements(template):
        own = _of_statement(dialect.noise.sub("", statement), are_numbers, dialect)
        if statement.upper().startswith("INSERT IGNORE "):  # the parser does not get that word of MySQL
            own = [
                pattern._replace(outline=pattern.outline._replace(allows_conflict=True)) for pattern in own
            ]
        patterns += own
    return patterns


def _of_statement(statement: str, are_numbers: Sequence[bool], dialect: Dialect) -> list[Pattern]:
    if dialect.without_data.match(statement):
        return []
    if dialect is POSTGRES and (lock := _LOCK.match(statement)):
        names = [name.strip().rpartition(".")[2] for name in lock[1].split(",")]
        return [Pattern(Access("lock", dialect.table_name(name.strip('"'), '"' in name))) for name in names]
    if replace := _REPLACE.match(statement):  # it deletes any row that has one of its unique values
        insert = _of_statement(f"INSERT INTO {statement[replace.end() :]}", are_numbers, dialect)
        return [
            Pattern(Access("write", each.access.name)) if each.access.changes else each for each in insert
        ]
    if not _QUERY.match(statement) or _MISREAD.search(statement):
        return [Pattern(_ANYTHING)]
    try:
        with _without_warnings():
            tree = sqlglot.parse_one(_for_parser(statement, are_numbers, dialect), dialect.parser)
        patterns = [*_of_tables(tree, dialect), *_of_locks(tree)]
    except Exception:  # besides its own errors, sqlglot raises many others for text that it does not expect
        return [Pattern(_ANYTHING)]
    if tree.find(exp.Command) or _has_unknown_function(statement, tree, dialect):
        patterns.append(Pattern(_ANYTHING))
    return patterns


def _for_parser(statement: str, are_numbers: Sequence[bool], dialect: Dialect) -> str:
    """Each value becomes a number or a string that holds its position."""

    def rewritten(token: re.Match[str]) -> str:
        if position := token["position"]:
            return position if are_numbers[int(position) - 1] else f" '{position}'"
        name = token["name"].replace('""', '"').replace(dialect.quote, 2 * dialect.quote)
        return f"{dialect.quote}{name}{dialect.quote}"

    return _QUOTED_OR_VALUE.sub(rewritten, statement)


@contextmanager
def _without_warnings() -> Iterator[None]:
    logger = logging.getLogger("sqlglot")
    was_disabled, logger.disabled = logger.disabled, True
    try:
        yield
    finally:
        logger.disabled = was_disabled


def _has_unknown_function(statement: str, tree: exp.Expr, dialect: Dialect) -> bool:
    """The calls are taken from the text, because sqlglot mistakes an application's function for a built-in
    one if any other database has one of that name, such as `transform`."""
    tables = {table.name.lower() for table in tree.find_all(exp.Table, exp.TableAlias)}
    tables -= {call.name.lower() for call in tree.find_all(exp.Anonymous)}
    for found in _NAME.finditer(statement):
        name = found["name"].strip('"').lower()
        if found["is_call"] and not found["is_type"] and name not in tables:
            is_built_in = found["schema"].lower() in ("", "pg_catalog.") and dialect.functions.fullmatch(name)
            if not is_built_in:
                return True
    return False


def _of_locks(tree: exp.Expr) -> Iterator[Pattern]:
    for call in tree.find_all(exp.Anonymous):
        name = call.name.lower()
        if "advisory" in name and name.startswith("pg_"):
            arguments = call.expressions
        elif name in ("get_lock", "release_lock"):
            arguments = call.expressions[:1]
        else:
            continue
        keys = {f"#{number}": _values([key]) for number, key in enumerate(arguments, 1)}
        yield Pattern(Access("lock", ADVISORY_LOCK), {key: slots for key, slots in keys.items() if slots})


def _of_tables(tree: exp.Expr, dialect: Dialect) -> Iterator[Pattern]:
    for table in tree.find_all(exp.Table):
        query = table.find_ancestor(exp.Select, exp.Insert, exp.Update, exp.Delete, exp.Merge)
        is_table = isinstance(table.this, exp.Identifier) and not isinstance(table.parent, exp.Lock)
        if not is_table:
            continue
        name = dialect.table_name(table.name, table.this.quoted)
        if query is None or isinstance(table.parent, exp.Into) or name.isdecimal():
            yield Pattern(_ANYTHING)
        elif _changes_several_tables(query):
            if table.arg_key != "tables":  # these only refer to the others, perhaps by an alias
                yield Pattern(Access("write", name))
        elif isinstance(query, exp.Merge) and query.this is table:
            yield Pattern(Access("write", name))
        elif isinstance(query, exp.Insert) and (query.this is table or query.this is table.parent):
            yield _insert(query, name)
        elif isinstance(query, exp.Update) and query.this is table:
            yield _update(query, name, _conditions(query, table))._replace(outline=_outline(query, table))
        elif isinstance(query, exp.Delete) and query.this is table:
            yield Pattern(Access("delete", name), _conditions(query, table), _outline(query, table))
        elif not _is_cte(table):
            use: Use = "lock" if _is_locked(table) else "read"
            rows = _conditions(query, table)
            is_exact = len(rows) == len(_conjuncts(query)) and not query.args.get("joins")
            access = Access(use, name, columns=_returned(query, table), is_exact=is_exact)
            yield Pattern(access, rows, _outline(query, table))


def _outline(query: exp.Expr, table: exp.Table) -> Outline:
    def columns_in(*parts: exp.Expr | None) -> frozenset[str]:
        found = [column for part in parts if part for column in part.find_all(exp.Column)]
        return frozenset(_name(column.this) for column in found if _belongs(column, query, table))

    conditions = list(filter(None, (query.args.get("where"), query.args.get("having"))))
    tested, compared = columns_in(*conditions), frozenset(_conditions(query, table))
    bounds = exp.GT, exp.GTE, exp.LT, exp.LTE, exp.Between
    ranged = columns_in(*(bound for condition in conditions for bound in condition.find_all(*bounds)))
    tests = [test for condition in conditions for test in condition.find_all(exp.Not, exp.NEQ, exp.Is)]
    unequal = columns_in(*(test for test in tests if not isinstance(test.expression, exp.Boolean)))
    computed, monotonic = set[str](), set[str]()
    for part in query.expressions:
        if isinstance(query, exp.Update):
            computed |= columns_in(part.this) & columns_in(part.expression)
            if isinstance(part.expression, exp.Greatest | exp.Least | exp.Max | exp.Min):
                operands = part.expression.iter_expressions()
                plain = [operand for operand in operands if isinstance(operand, exp.Column)]
                monotonic |= columns_in(part.this) & columns_in(*plain)
        elif not isinstance(part.unalias(), exp.Column):
            computed |= columns_in(part)
    return Outline(
        tested,
        compared,
        frozenset(computed),
        _answer(query),
        ranged=ranged - compared,
        unequal=unequal - compared,
        monotonic=frozenset(monotonic),
    )


def _answer(query: exp.Expr) -> Answer:
    """A subquery is as much a part of a count, or of a check for any row, as the query around it."""
    for outer in filter(None, (query, query.find_ancestor(exp.Select))):
        if any(not isinstance(part, exp.Column) and part.find(exp.AggFunc) for part in outer.expressions):
            return "aggregate"
    return "first" if query.args.get("limit") or query.find_ancestor(exp.Exists) else "rows"


def _changes_several_tables(query: exp.Expr) -> bool:
    """MySQL can update or delete from any of the tables that a statement joins."""
    if not isinstance(query, exp.Update | exp.Delete):
        return False
    is_join = not isinstance(query.this, exp.Table) or query.this.args.get("joins")
    return bool(is_join or query.args.get("tables") or (query.args.get("using") and _is_used_again(query)))


def _is_used_again(delete: exp.Expr) -> bool:
    """In MySQL's `DELETE FROM a USING t AS a`, the first name only refers to a table after `USING`."""
    tables = [table for table in delete.find_all(exp.Table) if table.parent_select is delete.parent_select]
    return [table.alias_or_name for table in tables].count(delete.this.alias_or_name) > 1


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
    outline = Outline(allows_conflict=bool(conflict or query.args.get("alternative")))
    if conflict is None or not conflict.expressions:
        return Pattern(Access("insert", name), rows, outline)
    keys = {
        _name(each)
        for key in conflict.args.get("conflict_keys") or ()
        for each in key.find_all(exp.Identifier)
    }
    return Pattern(
        Access("write", name), {column: rows[column] for column in rows if column in keys}, outline
    )


def _update(query: exp.Update, name: str, rows: Rows) -> Pattern:
    """A row belongs to the update with the values that it has before, and with those that it has after."""
    assigned, overwritten, new_values = set(), set(), {}
    for assignment in query.expressions:
        slots = _values([assignment.expression])
        for column in [_name(each.this) for each in assignment.this.find_all(exp.Column)]:
            assigned.add(column)
            if slots or isinstance(assignment.expression, exp.Null):
                overwritten.add(column)
                new_values[column] = slots
            if (before := rows.pop(column, None)) and slots:
                rows[column] = before + slots
    return Pattern(
        Access("update", name, {}, frozenset(assigned), frozenset(overwritten)), rows, new_values=new_values
    )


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
        case exp.Literal():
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
    """The name of a column or a CTE, which is folded to lower case unless it is quoted."""
    return identifier.name if identifier.args.get("quoted") else identifier.name.lower()
