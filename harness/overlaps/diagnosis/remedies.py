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
    "": "Wherever you check or change the row, read it with SELECT ... FOR UPDATE, in the transaction that "
    "writes.",
    "Django": "Wherever you check or change the row, read it with select_for_update(), in the "
    "transaction.atomic() that writes.",
    "SQLAlchemy": "Wherever you check or change the row, read it with with_for_update(), and only commit "
    "after the write.",
    "ActiveRecord": "Wherever you check or change the row, do both within its with_lock.",
    "Sequelize": "Wherever you check or change the row, read it with { transaction, lock: true }, and write "
    "in that transaction.",
}
IN_ORDER: Final[Remedy] = {"": "Lock several rows in the order of their ids, or they can deadlock."}
WITHOUT_JOIN: Final[Remedy] = {
    "": "An outer join cannot be locked, so name the table with FOR UPDATE OF.",
    "Django": 'An outer join cannot be locked, so pass of=["self"].',
    "SQLAlchemy": "An outer join cannot be locked, so name the model with of=.",
}
LOCK_EARLIER: Final[Remedy] = {
    "": "The lock ({lock}) comes after the read ({read}), so it does not protect that read. Take it "
    "first, and read while you hold it."
}
RESPOND_FROM_SECOND_READ: Final[Remedy] = {
    "": "The row is read again under the lock ({lock}), which has prevented a second write. But the rest of "
    "the request still follows the first read ({read}), so let it depend on what you find under the lock."
}
SAVE_CHANGES: Final[Remedy] = {
    "": "Write only the columns that have changed.",
    "Django": "Use save(update_fields=[...]).",
}
WRITE_FEWER: Final[Remedy] = {"": "Leave the columns that keep their value out of the write."}
LOCK_AS_WELL: Final[Remedy] = {
    "": "If a check or a new value depends on the old row, also read it with SELECT ... FOR UPDATE in the "
    "same transaction.",
    "Django": "If a check or a new value depends on the old row, also read it with select_for_update() in "
    "transaction.atomic().",
}
LOCK_DATABASE_AS_WELL: Final[Remedy] = {
    "": "If a check or a new value depends on the old row, also read and write in one IMMEDIATE transaction."
}
ADD_INDEX: Final[Remedy] = {
    "": "Add a unique index on ({columns}). The second insert then fails, which must be handled, as INSERT "
    "... ON CONFLICT does.",
    "Django": "Add a UniqueConstraint on ({columns}). The second insert then raises IntegrityError, which "
    "must be handled, as get_or_create() does.",
    "SQLAlchemy": "Add a UniqueConstraint on ({columns}). The second insert then raises IntegrityError, "
    "so catch that, roll back, and try again or refuse.",
    "ActiveRecord": "Add a unique index on ({columns}). The second insert then raises RecordNotUnique, which "
    "must be handled, as create_or_find_by does.",
    "Sequelize": "Add a unique index on ({columns}). The second insert then throws UniqueConstraintError, "
    "which must be handled, as findOrCreate() does.",
}
INDEX_INSTEAD: Final[Remedy] = {
    "": "If no two rows may ever have the same ({columns}), a unique index is simpler, but its violation "
    "must be handled.",
    "Django": "If no two rows may ever have the same ({columns}), a UniqueConstraint with get_or_create() is "
    "simpler.",
}
HANDLE_DUPLICATE: Final[Remedy] = {
    "": "Handle the violation of the unique index, for example with INSERT ... ON CONFLICT.",
    "Django": "Use get_or_create(), or catch IntegrityError around transaction.atomic().",
    "SQLAlchemy": "Catch IntegrityError around begin_nested(), or use on_conflict_do_nothing().",
    "ActiveRecord": "Use create_or_find_by, or rescue RecordNotUnique.",
    "Sequelize": "Use findOrCreate(), or catch UniqueConstraintError.",
}
REFUSE_DUPLICATE: Final[Remedy] = {
    "": "Handle the violation of the unique index, and respond with a refusal, such as 409.",
    "Django": "Catch IntegrityError around transaction.atomic(), and respond with a refusal, such as 409.",
    "SQLAlchemy": "Catch IntegrityError, roll back, and respond with a refusal, such as 409.",
}
UNDO_WITH_DUPLICATE: Final[Remedy] = {
    "": "Make the insert and the writes before it in one transaction, and handle the violation of the unique "
    "index by rolling that back.",
    "Django": "Make the insert and the writes before it in one transaction.atomic(), and catch "
    "IntegrityError around that.",
}
LOCK_SHARED_ROW: Final[Remedy] = {
    "": "First of all, lock a row that both sides share, such as the parent, with SELECT ... FOR "
    "UPDATE in the transaction that writes.",
    "Django": "First of all, lock a row that both sides share, such as the parent, with "
    "select_for_update() in the transaction.atomic() that writes.",
    "SQLAlchemy": "First of all, lock a row that both sides share, such as the parent, with "
    "with_for_update(), and only commit after the write.",
    "ActiveRecord": "Read and write within with_lock of a row that both sides share, such as the parent.",
    "Sequelize": "First of all, lock a row that both sides share, such as the parent, with "
    "{ transaction, lock: true }, and read and write in that transaction.",
}
LOCK_SAME_ROW: Final[Remedy] = {
    "": "The present lock does not keep the two sides apart. Both must lock the same row before the read, "
    "and hold it until the write is committed."
}
WITHOUT_SHARED_ROW: Final = "If they share none, use SERIALIZABLE and retry."
WITH_SNAPSHOT: Final = "Lock before any other read, because that fixes the snapshot of REPEATABLE READ."
ORDER_LOCKS: Final[Remedy] = {"": "Take the locks in the same order everywhere, or retry the transaction."}
RETRY: Final[Remedy] = {"": "Retry the aborted transaction from its beginning."}
"""For a deadlock whose locks the statements do not show, such as those of foreign keys."""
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
IN_ONE_SCRIPT: Final = "Read, check and write the key in one Lua script, or use WATCH and MULTI, and retry."
LOCK_FILE: Final = (
    "Wherever you change the file, open a separate lock file that is never replaced, and hold "
    "fcntl.flock(lock, fcntl.LOCK_EX) from before the read until the write is closed. Write to a temporary "
    "file and os.replace() it, so that readers need no lock."
)
STORE_ID: Final = (
    "Store the id of the request or job under a unique index, in the transaction of its effect, and skip "
    "the effect if the id is there."
)

_HANDWRITING: Final[Mapping[Framework, re.Pattern[str]]] = {
    "ActiveRecord": re.compile(r'^SELECT (?:"\w+"\.\*|1 AS one) FROM "\w+" WHERE '),
    "Sequelize": re.compile(r'^SELECT "\w+"(?:, "\w+"(?: AS "\w+")?)* FROM "\w+" AS "(\w+)" WHERE "\1"\.'),
    "SQLAlchemy": re.compile(r"\b(\w+)\.(\w+) AS \1_\2\b|^UPDATE (\w+) SET \w+=.* WHERE \3\.\w+ = "),
    "Django": re.compile(r'" FROM ".* LIMIT 21\b|^SELECT \(?1\)? AS "a" FROM|\) AS "__count" FROM'),
}
_QUOTED_COLUMNS: Final = re.compile(r'SELECT ("\w+")\."\w+".* FROM \1 ')
"""Of the ORMs for Python, only Django writes this."""


def in_users_words(remedy: Remedy, steps: Sequence[Step], details: Sequence[Remedy] = ()) -> str:
    """`details` are further sentences about the locks of rows."""
    stores = {step.store for step in steps if step.store}
    lacks_row_locks = any(not store.has_row_locks for store in stores)
    if lacks_row_locks and remedy in (LOCK_ROW, LOCK_SHARED_ROW, LOCK_SAME_ROW, ORDER_LOCKS, RETRY):
        remedy, details = LOCK_DATABASE, ()
    if remedy in (SAVE_CHANGES, WRITE_FEWER):
        details = [LOCK_DATABASE_AS_WELL if lacks_row_locks else LOCK_AS_WELL]
    framework = framework_of(steps)
    sentences = [each.get(framework, each[""]) for each in (remedy, *details)]
    if remedy in (LOCK_SHARED_ROW, LOCK_SAME_ROW):
        sentences.append(WITHOUT_SHARED_ROW)
    takes_lock = remedy in (LOCK_ROW, LOCK_EARLIER, LOCK_SHARED_ROW, LOCK_SAME_ROW)
    if takes_lock and any(store.has_snapshots for store in stores):
        sentences.append(WITH_SNAPSHOT)
    text = " ".join(sentences)
    for usual, own in (spelling for store in stores for spelling in store.spellings):
        text = text.replace(usual, own)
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
