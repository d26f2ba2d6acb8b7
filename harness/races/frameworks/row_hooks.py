"""Shows what the project's code does with the instances of its ORM, which no statement tells.

An UPDATE looks the same whether its value is new, was computed from the old one, or is the old one itself.
So we see which columns the code reads and assigns, and from which query each instance has come. The hooks
store nothing in an instance, because tests pickle, copy and compare those.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from functools import cache, wraps
from types import FrameType
from typing import Any, NamedTuple, Protocol
from weakref import WeakSet

from stormcellar.harness.races.frameworks.hook_faults import after_import, contained


class Column(NamedTuple):
    """A column as the ORM declares it. `key` is the name of its table's primary key. A column `is_label` if
    its numbers are no amounts, as those of a reference or of a choice."""

    table: str
    name: str
    key: str
    is_label: bool = False


class StoredRow(NamedTuple):
    """An instance that the ORM has just inserted or updated. `parents` has the table and the key of the row
    to which each of its columns refers. For Django's `save()`, which sets every column, `watched` has those
    whose assignments we would have seen."""

    instance: int
    table: str
    key_column: str
    key: object
    is_new: bool
    parents: Mapping[str, tuple[str, object]]
    watched: frozenset[str] | None = None


class RowListener(Protocol):
    """Hears what happens to instances, each of which is known by its `id`."""

    def note_instance_query(self) -> None:
        """The latest query has asked for instances, and not for values."""

    def note_load(self, instance: int, table: str, columns: list[str] | None = None) -> None:
        """An instance has been filled from the latest query of its table, or only in these `columns`."""

    def note_use(self, instance: int, column: Column, key: object, value: object, frame: FrameType) -> None:
        """The code of this frame has read a column of an instance."""

    def note_assignment(self, instance: int, column: Column, old: object, new: object) -> None: ...
    def note_stored(self, row: StoredRow) -> None: ...

    def note_removal(self, instance: int, column: Column, key: object) -> None:
        """The instance with this key is about to be deleted."""

    def begin_atomic(self) -> None: ...

    def end_atomic(self, commits: bool, frame: FrameType) -> None:
        """The code of this frame leaves a block of `atomic`."""

    def end_session_transaction(self, commits: bool) -> None:
        """A session of SQLAlchemy commits or rolls back, even if only within the test's transaction."""


_listener: RowListener | None = None


def listen(listener: RowListener | None) -> None:
    """Replaces the listener of this process."""
    global _listener
    _listener = listener
    if listener:
        _install()


@cache
def _install() -> None:
    after_import("django.db.models.base", _hook_models)
    after_import("django.db.models.fields.related_descriptors", _hook_relations)
    after_import("django.db.models.sql.compiler", _hook_queries)
    after_import("django.db.transaction", _hook_atomic)
    after_import("sqlalchemy.orm", _hook_mappers)


# Django --------------------------------------------------------------------------------------------------

_watched_models = WeakSet[Any]()


def _hook_models(module: Any) -> None:
    model = module.Model
    from_db, refresh, save, delete = (
        model.from_db.__func__,
        model.refresh_from_db,
        model._save_table,
        model.delete,
    )

    @wraps(from_db)
    def loaded(cls: Any, *arguments: Any, **keywords: Any) -> Any:
        row = from_db(cls, *arguments, **keywords)
        if _listener:
            with contained():
                _watch_fields(cls)
                _listener.note_load(id(row), cls._meta.db_table)
        return row

    @wraps(refresh)
    def refreshed(row: Any, *arguments: Any, **keywords: Any) -> Any:
        __tracebackhide__ = True
        result = refresh(row, *arguments, **keywords)
        if _listener:
            with contained():
                names = keywords.get("fields", arguments[1] if len(arguments) > 1 else None)
                _listener.note_load(id(row), row._meta.db_table, _columns_named(row._meta, names))
        return result

    @wraps(save)
    def saved(row: Any, raw: bool = False, cls: Any = None, *arguments: Any, **keywords: Any) -> Any:
        __tracebackhide__ = True
        was_updated = save(row, raw, cls, *arguments, **keywords)
        if _listener:
            with contained():
                _watch_fields(type(row))
                _listener.note_stored(_stored_by_django(row, cls._meta, is_new=not was_updated))
        return was_updated

    @wraps(delete)
    def deleted(row: Any, *arguments: Any, **keywords: Any) -> Any:
        __tracebackhide__ = True
        if _listener:
            with contained():
                key = row._meta.pk
                _listener.note_removal(id(row), _column_of(key), vars(row).get(key.attname))
        return delete(row, *arguments, **keywords)

    model.from_db, model.refresh_from_db = classmethod(loaded), refreshed
    model._save_table, model.delete = saved, deleted


def _columns_named(meta: Any, names: Any) -> list[str] | None:
    if names is None:
        return None
    return [field.column for field in meta.concrete_fields if field.name in names or field.attname in names]


def _column_of(field: Any) -> Column:
    meta = field.model._meta
    return Column(meta.db_table, field.column, meta.pk.column, bool(field.is_relation or field.choices))


def _stored_by_django(row: Any, meta: Any, is_new: bool) -> StoredRow:
    values, fields = vars(row), meta.local_concrete_fields
    parents = {
        field.column: (field.related_model._meta.db_table, values.get(field.attname))
        for field in fields
        if field.is_relation
    }
    watched = frozenset(
        field.column for field in fields if isinstance(_descriptor_of(field), _WatchedAttribute)
    )
    return StoredRow(
        id(row), meta.db_table, meta.pk.column, values.get(meta.pk.attname), is_new, parents, watched
    )


def _descriptor_of(field: Any) -> Any:
    return vars(field.model).get(field.attname)


def _watch_fields(model: Any) -> None:
    """Watches the fields that have one of Django's two plain descriptors. Any other descriptor may depend on
    being left out when the instance has a value, so it stays as it is."""
    if model not in _watched_models:
        _watched_models.add(model)
        for field in model._meta.concrete_fields:
            descriptor = _descriptor_of(field)
            if watching := _watching_classes().get(type(descriptor)):
                descriptor._column, descriptor._key = _column_of(field), field.model._meta.pk.attname
                descriptor.__class__ = watching


class _WatchedAttribute:
    """Is mixed into the descriptor of a field, so that it also hears of the values that an instance has."""

    field: Any
    _column: Column
    _key: str

    def __get__(self, row: Any, owner: Any = None) -> Any:
        __tracebackhide__ = True
        if row is None:
            return self
        values = row.__dict__
        try:
            value = values[self.field.attname]
        except KeyError:
            value = super().__get__(row, owner)  # type: ignore[misc]
        if _listener:
            with contained():
                frame = sys._getframe(1)
                if frame.f_code.co_name == "_get_pk_val":
                    frame = frame.f_back or frame
                _listener.note_use(id(row), self._column, values.get(self._key), value, frame)
        return value

    def __set__(self, row: Any, value: Any) -> None:
        values, name = row.__dict__, self.field.attname
        # The validation of a model assigns each field its own value.
        if _listener and name in values and sys._getframe(1).f_code.co_name != "clean_fields":
            with contained():
                _listener.note_assignment(id(row), self._column, values[name], value)
        if usual := getattr(super(), "__set__", None):
            usual(row, value)
        else:
            values[name] = value

    def __delete__(self, row: Any) -> None:
        if row.__dict__.pop(self.field.attname, self) is self:
            raise AttributeError(self.field.attname)


@cache
def _watching_classes() -> dict[type, type]:
    plain = (
        sys.modules["django.db.models.query_utils"].DeferredAttribute,
        sys.modules["django.db.models.fields.related_descriptors"].ForeignKeyDeferredAttribute,
    )
    return {each: type(each.__name__, (_WatchedAttribute, each), {}) for each in plain}


def _hook_relations(module: Any) -> None:
    """Whoever reads `booking.charge` has used the column `charge_id`, although only Django reads that."""
    usual = module.ForwardManyToOneDescriptor.__get__

    @wraps(usual)
    def __get__(descriptor: Any, row: Any, cls: Any = None) -> Any:
        __tracebackhide__ = True
        if _listener and row is not None:
            with contained():
                field = descriptor.field
                if field.column:
                    key = vars(row).get(field.model._meta.pk.attname)
                    _listener.note_use(id(row), _column_of(field), key, None, sys._getframe(1))
        return usual(descriptor, row, cls)

    module.ForwardManyToOneDescriptor.__get__ = __get__


def _hook_queries(module: Any) -> None:
    usual = module.SQLCompiler.execute_sql

    @wraps(usual)
    def execute_sql(compiler: Any, *arguments: Any, **keywords: Any) -> Any:
        __tracebackhide__ = True
        result = usual(compiler, *arguments, **keywords)
        if _listener:
            with contained():
                if compiler.query.default_cols and compiler.klass_info:
                    _listener.note_instance_query()
        return result

    module.SQLCompiler.execute_sql = execute_sql


def _hook_atomic(module: Any) -> None:
    """The blocks of Django's `TestCase` do not count, because production has none."""
    enter, leave = module.Atomic.__enter__, module.Atomic.__exit__

    def is_of_application() -> bool:
        return sys._getframe(2).f_globals.get("__name__") != "django.test.testcases"

    @wraps(enter)
    def __enter__(block: Any) -> Any:
        __tracebackhide__ = True
        result = enter(block)
        if _listener and is_of_application():
            with contained():
                _listener.begin_atomic()
        return result

    @wraps(leave)
    def __exit__(block: Any, kind: Any, *error: Any) -> Any:
        __tracebackhide__ = True
        if _listener and is_of_application():
            with contained():
                is_doomed = module.get_connection(block.using).needs_rollback
                _listener.end_atomic(kind is None and not is_doomed, sys._getframe(1))
        return leave(block, kind, *error)

    module.Atomic.__enter__, module.Atomic.__exit__ = __enter__, __exit__


# SQLAlchemy ----------------------------------------------------------------------------------------------


def _hook_mappers(orm: Any) -> None:
    if not hasattr(orm, "DeclarativeBase"):  # before version 2, which is refused if it is in use
        return
    listen_to = sys.modules["sqlalchemy.event"].listen
    listen_to(orm.Mapper, "load", _loaded, raw=True)
    listen_to(orm.Mapper, "refresh", _loaded, raw=True)
    listen_to(orm.Mapper, "after_insert", lambda _, __, state: _stored(state, is_new=True), raw=True)
    listen_to(orm.Mapper, "after_update", lambda _, __, state: _stored(state, is_new=False), raw=True)
    listen_to(orm.Mapper, "before_delete", lambda _, __, state: _removing(state), raw=True)
    listen_to(orm.Session, "after_commit", lambda session: _ended(session, commits=True))
    listen_to(orm.Session, "after_rollback", lambda session: _ended(session, commits=False))
    _hook_attributes(orm.attributes)
    _hook_loading(sys.modules["sqlalchemy.orm.loading"])


def _hook_attributes(module: Any) -> None:
    usual = module.InstrumentedAttribute.__get__

    @wraps(usual)
    def __get__(attribute: Any, row: Any, owner: Any = None) -> Any:
        __tracebackhide__ = True
        value = usual(attribute, row, owner)
        if _listener and row is not None:
            with contained():
                state = module.instance_state(row)
                column = _mapped_columns(state.mapper).get(attribute.key)
                if column and state.key and attribute.key not in state.committed_state:
                    _listener.note_use(id(row), column, state.key[1][0], value, sys._getframe(1))
                elif column and column.name == column.key:
                    _listener.note_use(id(row), column, value, value, sys._getframe(1))
        return value

    module.InstrumentedAttribute.__get__ = __get__


def _hook_loading(module: Any) -> None:
    usual = module.instances

    @wraps(usual)
    def instances(cursor: Any, context: Any) -> Any:
        if _listener:
            with contained():
                if context.compile_state._has_mapper_entities:
                    _listener.note_instance_query()
        return usual(cursor, context)

    module.instances = instances


@cache
def _mapped_columns(mapper: Any) -> dict[str, Column]:
    """The columns of a mapper's tables, by the names of their attributes. A relation to a parent stands for
    its foreign key."""
    found, columns = {}, dict(mapper.columns.items())
    for name, relation in mapper.relationships.items():
        if relation.direction.name == "MANYTOONE":
            columns[name] = min(relation.local_columns, key=str)
    for name, column in columns.items():
        table: Any = getattr(column, "table", None)
        if hasattr(table, "primary_key") and hasattr(table, "name"):
            key = next(iter(table.primary_key), mapper.primary_key[0]).name
            found[name] = Column(table.name, column.name, key, bool(column.foreign_keys))
    return found


def _loaded(state: Any, *_: Any) -> None:
    if _listener:
        with contained():
            _listener.note_load(id(state.obj()), getattr(state.mapper.local_table, "name", ""))


def _stored(state: Any, is_new: bool) -> None:
    if not _listener:
        return
    with contained():
        mapper, values = state.mapper, state.dict
        parents = {
            column.name: (reference.column.table.name, values.get(name))
            for name, column in mapper.columns.items()
            for reference in getattr(column, "foreign_keys", ())
        }
        key_column = mapper.primary_key[0]
        key = state.key[1][0] if state.key else values.get(mapper.get_property_by_column(key_column).key)
        for table in mapper.tables:
            _listener.note_stored(
                StoredRow(id(state.obj()), table.name, key_column.name, key, is_new, parents)
            )


def _removing(state: Any) -> None:
    if _listener:
        with contained():
            key = state.mapper.primary_key[0]
            _listener.note_removal(
                id(state.obj()), Column(key.table.name, key.name, key.name), state.key[1][0]
            )


def _ended(session: Any, commits: bool) -> None:
    """These events also follow a savepoint, which ends no transaction."""
    if _listener and not session.in_nested_transaction():
        with contained():
            _listener.end_session_transaction(commits)
