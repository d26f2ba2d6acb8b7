"""The unguarded code that a removal copies into a project's module.

Each function does what the guarded code did, as long as nothing else runs at the same time. It imports what
it needs by itself and has no annotations, because it cannot rely on anything in its new module.
"""


def _read_then_update(rows, /, **values):
    """Django's `rows.update(...)`, but the expressions are computed by an earlier read."""
    from django.db.models import ExpressionWrapper

    expressions = {
        name: ExpressionWrapper(value, output_field=rows.model._meta.get_field(name))
        for name, value in values.items()
        if hasattr(value, "resolve_expression")
    }
    count = 0
    for key, *computed in list(rows.values_list("pk", *expressions.values())):
        count += rows.filter(pk=key).update(**{**values, **dict(zip(expressions, computed, strict=True))})
    return count


def _rows_that_match_now(rows):
    """A queryset of Django without its conditions, which an earlier read has checked."""
    keys = list(rows.values_list("pk", flat=True))
    return rows.model._base_manager.using(rows._db).filter(pk__in=keys)


def _query_that_matches_now(query):
    """A `Query` of SQLAlchemy without its conditions, which an earlier read has checked."""
    from sqlalchemy import inspect, tuple_

    entity = query.column_descriptions[0]["entity"]
    key = inspect(entity).primary_key
    return query.session.query(entity).filter(tuple_(*key).in_(query.with_entities(*key).all()))


def _select_for(update, *columns):
    """A SELECT of these columns, or else of the primary key, in the rows of SQLAlchemy's `update`."""
    from sqlalchemy import select

    read = select(*(columns or update.table.primary_key))
    return read if update.whereclause is None else read.where(update.whereclause)


def _limited_to(update, keys):
    """SQLAlchemy's `update` of the rows with these primary keys."""
    from sqlalchemy import tuple_

    return update.where(tuple_(*update.table.primary_key).in_(keys.all()))
