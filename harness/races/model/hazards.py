"""What a write relies on, and what guards it, as one ordinary run of the tests shows."""

from __future__ import annotations

from enum import Enum
from typing import Final, NamedTuple

from stormcellar.harness.races.model.messages import Frame


class Hazard(Enum):
    """A way in which a write relies on an earlier read. The most harmful one comes first."""

    READ_MODIFY_WRITE = "read-modify-write"
    CHECKED_INCREMENT = "check before an increment"
    COUNT_THEN_INSERT = "count before an insert"
    CHECK_THEN_INSERT = "check-then-insert"
    CHECK_THEN_UPDATE = "check-then-update"
    WRITE_SKEW = "write skew"
    CONSUMING_DELETE = "consuming delete"
    WRITE_BACK = "write-back"
    REFUSED_DUPLICATE = "check before a unique insert"
    """The index keeps the data right, but one of two requests gets a server error."""

    @property
    def rank(self) -> int:
        return list(Hazard).index(self)


OF_DUPLICATES: Final = (
    Hazard.CHECK_THEN_INSERT,
    Hazard.COUNT_THEN_INSERT,
    Hazard.WRITE_SKEW,
    Hazard.REFUSED_DUPLICATE,
)
"""The hazards that a unique index may close."""
OF_VALUES: Final = (Hazard.READ_MODIFY_WRITE, Hazard.CHECKED_INCREMENT, Hazard.CHECK_THEN_UPDATE)
"""Those that rely on a column of the written row."""


class Protection(Enum):
    """A positive reason why a write is guarded. Each value can follow "guarded by"."""

    ROW_LOCK = "a lock on its row"
    OTHER_LOCK = "a lock that is taken before its read"
    DATABASE_LOCK = "an IMMEDIATE transaction of SQLite"
    EARLIER_WRITE = "an earlier write of its row in the same transaction"
    CONDITION = "a condition in its statement"
    COMPUTED = "a computation in the database"
    UNIQUE_INDEX = "a unique index whose refusal is handled"
    CHECK_CONSTRAINT = "a CHECK constraint whose refusal is handled"
    LISTED_FIELDS = "a list of update_fields"
    NEW_ROW = "a row that no other request knows yet"
    OWN_COLUMNS = "only setting columns that it has not read"
    APPENDS = "only adding a row, without a check of its table"
    ONLY_DELETES = "only deleting, without other work that rests on the row"


class Reliance(NamedTuple):
    """One thing that a write takes for granted, and its `guard`, if it has any. `columns` are those that it
    has checked or that it writes back. The `read` has the frames that have read them, and is None if the
    row was there before the operation began, as the argument of a call is."""

    hazard: Hazard
    columns: frozenset[str]
    read: tuple[Frame, ...] | None
    guard: Protection | None = None
    ranged: frozenset[str] = frozenset()
    """Those of the checked columns that only had to lie in a range."""
    is_immediate: bool = False
    """Whether the read and the write share an IMMEDIATE transaction, which only guards them if production
    uses SQLite, too."""
    unequal: frozenset[str] = frozenset()
    """Those of the checked columns that had to be NULL, or to differ from a value."""


class Assessment(NamedTuple):
    """What one write of a `table` relies on. The `frames` are those that have made the change, which in
    SQLAlchemy may be sent later. If it relies on nothing, the `guard` says why it is safe. It has neither if
    we cannot tell."""

    table: str
    frames: tuple[Frame, ...]
    reliances: tuple[Reliance, ...] = ()
    guard: Protection | None = None
    assigned: frozenset[str] = frozenset()
    """The columns of an existing row to which its operation has given a value."""
    changed: frozenset[str] = frozenset()
    """Those among them whose value may be a new one."""
    is_locked: bool = False
    """Whether its operation holds any lock."""
    handles_duplicate: bool = False
    """Whether the statement or the ORM copes with the refusal of a unique index."""
    sent_from: tuple[Frame, ...] = ()
    """The frames to which such a refusal is raised."""


class EarlyTask(NamedTuple):
    """A `task` that these `frames` have queued with the key of a row, before the commit of the write that the
    frames `written_at` have made. It is only listed if there is a `doubt`, which the `remedy` settles."""

    task: str
    frames: tuple[Frame, ...]
    table: str
    written_at: tuple[Frame, ...]
    is_new_row: bool
    doubt: str = ""
    remedy: str = ""
