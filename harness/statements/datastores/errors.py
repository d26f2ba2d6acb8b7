"""The exception of this package."""


class NotRestorable(Exception):
    """The state cannot be read or put back, so the next try needs a fresh start. The message says why."""

    is_contention = False
    """Whether another transaction was in the way, so that it may work later."""
    may_be_migration = False
    """Whether a table or a column was not as expected, as while the application changes its schema."""
