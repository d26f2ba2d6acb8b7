"""A function of earlier releases, for checkers that import it (`old_names.py`). Ours use `shapes.py`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from stormcellar.checkers.history import HistoryError


@contextmanager
def values_of(checker: str) -> Iterator[None]:
    """For a block that takes nested values apart. HistoryError if one of them has another shape."""
    try:
        yield
    except HistoryError:
        raise
    except (AttributeError, LookupError, TypeError, ValueError) as error:
        raise HistoryError(
            f"a value does not have the form that the checker {checker} needs: {error!r}"
        ) from error
