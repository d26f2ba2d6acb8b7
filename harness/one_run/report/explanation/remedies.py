"""The remedy for each pattern in one line, in the words of the framework that has sent its statements."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Final, Literal

from stormcellar.harness.statements.sql import text as sql_text
from stormcellar.harness.statements.step import Step

Framework = Literal["", "Django", "SQLAlchemy", "ActiveRecord", "Sequelize"]
Remedy = Mapping[Framework, str]
"""The empty name stands for plain SQL, and for a framework that we do not recognize."""

LOCK_ROW: Final[Remedy] = {
    "": "Read the row with SELECT ... FOR UPDATE, or compute the new value in the UPDATE itself.",
    "Django": "Read the row with select_for_update() in transaction.atomic(), or update it with F().",
    "SQLAlchemy": "Read the row with with_for_update(), or assign an expression of the column.",
    "ActiveRecord": "Read and change the row within with_lock, or add a lock_version column.",
    "Sequelize": "Read the row with { transaction, lock: true }, or use increment() or decrement().",
}
SAVE_CHANGES: Final[Remedy] = {
    "": "Write only the columns that have changed.",
    "Django": "Use save(update_fields=[...]).",
}
LOCK_AS_WELL: Final[Remedy] = {
    "": "If a new value depends on the old row, also read it with SELECT ... FOR UPDATE.",
    "Django": "If a new value depends on the old row, also use select_for_update().",
}
LOCK_DATABASE_AS_WELL: Final[Remedy] = {
    "": "If a new value depends on the old row, also use an IMMEDIATE transaction."
}
ADD_INDEX: Final[Remedy] = {
    "": "Add a unique index, and handle its violation, for example with INSERT ... ON CONFLICT.",
    "Django": "Add a UniqueConstraint, and use get_or_create() or catch IntegrityError.",
    "SQLAlchemy": "Add a UniqueConstraint, and catch IntegrityError around begin_nested().",
    "ActiveRecord": "Add a unique index, and use create_or_find_by or rescue RecordNotUnique.",
    "Sequelize": "Add a unique index, and use findOrCreate() or catch UniqueConstraintError.",
}
HANDLE_DUPLICATE: Final[Remedy] = {
    "": "Handle the violation of the unique index, for example with INSERT ... ON CONFLICT.",
    "Django": "Use get_or_create(), or catch IntegrityError around transaction.atomic().",
    "SQLAlchemy": "Catch IntegrityError around begin_nested(), or use on_conflict_do_nothing().",
    "ActiveRecord": "Use create_or_find_by, or rescue RecordNotUnique.",
    "Sequelize": "Use findOrCreate(), or catch UniqueConstraintError.",
}
LOCK_SHARED_ROW: Final[Remedy] = {
    "": "Lock a row that both share with SELECT ... FOR UPDATE, or use SERIALIZABLE and retry.",
    "Django": "First lock a row that both share, with select_for_update() in transaction.atomic().",
    "SQLAlchemy": "First lock a row that both share, with with_for_update().",
    "ActiveRecord": "Check and write within with_lock of a row that both share.",
    "Sequelize": "First lock a row that both share, with { transaction, lock: true }.",
}
ORDER_LOCKS: Final[Remedy] = {"": "Take the locks in the same order everywhere, or retry the transaction."}
LOCK_DATABASE: Final[Remedy] = {
    "": "Read and write in one transaction that starts with BEGIN IMMEDIATE.",
    "Django": 'Read and write in one transaction.atomic(), with "transaction_mode": "IMMEDIATE" in OPTIONS.',
}
"""It replaces the locks of rows where a database has none."""
SEND_AFTER_COMMIT: Final[Remedy] = {
    "": "Send the task after the commit, for example with transaction.on_commit, or through an outbox table.",
    "Django": "Send the task with transaction.on_commit(), or through an outbox table.",
    "SQLAlchemy": "Send the task after session.commit(), or through an outbox table.",
    "ActiveRecord": "Send the task in after_commit, or through an outbox table.",
    "Sequelize": "Send the task in transaction.afterCommit(), or through an outbox table.",
}

_HANDWRITING: Final[Mapping[Framework, re.Pattern[str]]] = {
    "ActiveRecord": re.compile(r'^SELECT (?:"\w+"\.\*|1 AS one) FROM "\w+" WHERE '),
    "Sequelize": re.compile(r'^SELECT "\w+"(?:, "\w+"(?: AS "\w+")?)* FROM "\w+" AS "(\w+)" WHERE "\1"\.'),
    "SQLAlchemy": re.compile(r"\b(\w+)\.(\w+) AS \1_\2\b|^UPDATE (\w+) SET \w+=.* WHERE \3\.\w+ = "),
    "Django": re.compile(r'" FROM ".* LIMIT 21\b|^SELECT \(?1\)? AS "a" FROM|\) AS "__count" FROM'),
}
_QUOTED_COLUMNS: Final = re.compile(r'SELECT ("\w+")\."\w+".* FROM \1 ')
"""Of the ORMs for Python, only Django writes this."""


def in_users_words(remedy: Remedy, steps: Sequence[Step]) -> str:
    lacks_row_locks = any(step.store and not step.store.has_row_locks for step in steps)
    if lacks_row_locks and remedy in (LOCK_ROW, LOCK_SHARED_ROW, ORDER_LOCKS):
        remedy = LOCK_DATABASE
    text = remedy.get(framework_of(steps), remedy[""])
    if remedy is SAVE_CHANGES:
        text += " " + in_users_words(LOCK_DATABASE_AS_WELL if lacks_row_locks else LOCK_AS_WELL, steps)
    for store in {step.store for step in steps if step.store}:
        for usual, own in store.spellings:
            text = text.replace(usual, own)
        if store.has_snapshots and remedy is LOCK_SHARED_ROW:
            text += " Lock before any other read, because that fixes the snapshot of REPEATABLE READ."
    return text


def framework_of(steps: Sequence[Step]) -> Framework:
    """Each ORM has its own way to quote and to name things, which also shows on real processes."""
    for step in steps:
        text = "".join(piece for kind, piece in sql_text.pieces(step.text) if kind != "comment").strip()
        for framework, handwriting in _HANDWRITING.items():
            if handwriting.search(text):
                return framework
        if step.origin and step.origin.file.endswith(".py") and _QUOTED_COLUMNS.match(text):
            return "Django"
    return ""
