"""Asks the ORMs for the table of each model, because no name says that reliably."""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Any

from stormcellar.harness.races.model.operations import ModelTable


def model_tables() -> set[ModelTable]:
    """The tables of all models that this process has loaded."""
    return {*_of_django(), *_of_sqlalchemy()}


def _of_django() -> Iterator[ModelTable]:
    apps = getattr(sys.modules.get("django.apps"), "apps", None)
    if apps is None or not apps.ready:
        return
    models = apps.get_models(include_auto_created=True)
    references = defaultdict[str, set[tuple[str, str]]](set)
    for model in models:
        for field in model._meta.local_concrete_fields:
            if field.is_relation and hasattr(field.related_model, "_meta") and field.target_field.primary_key:
                references[field.related_model._meta.db_table].add((model._meta.db_table, field.column))
    for model in models:
        table = model._meta.db_table
        yield ModelTable(model.__name__, table, model._meta.pk.column or "", frozenset(references[table]))


def _of_sqlalchemy() -> Iterator[ModelTable]:
    registries: Iterable[Any] = getattr(sys.modules.get("sqlalchemy.orm.mapper"), "_all_registries", tuple)()
    mappers = [mapper for registry in registries for mapper in registry.mappers]
    references = defaultdict[str, set[tuple[str, str]]](set)
    for table in {table for registry in registries for table in registry.metadata.tables.values()}:
        for reference in table.foreign_keys:
            references[_target_of(reference)].add((table.name, reference.parent.name))
    for mapper in mappers:
        for table in mapper.tables:
            key = next(iter(table.primary_key), mapper.primary_key[0]).name
            yield ModelTable(
                mapper.class_.__name__, table.name, key, frozenset(references[f"{table.name}.{key}"])
            )


def _target_of(reference: Any) -> str:
    """The table and the column of a foreign key. Resolving it would fail if its model is not loaded."""
    return ".".join(reference.target_fullname.split(".")[-2:])
