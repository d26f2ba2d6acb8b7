"""Keeps the temporary files and folders of a test for its replays, which come after that test has ended.

A test that asserts the deletion of a `NamedTemporaryFile` or a `TemporaryDirectory` therefore fails in its
second run, and its later requests are not searched. `mkstemp` and `mkdtemp` avoid that.
"""

from __future__ import annotations

import tempfile
from functools import wraps
from typing import Any
from weakref import WeakSet


class TemporaryFiles:
    """Notes what `tempfile` creates from now on. Only use it in the sandbox, whose files vanish with it."""

    def __init__(self) -> None:
        self._closers = _instances_of(vars(tempfile)["_TemporaryFileCloser"])
        self._folders = _instances_of(tempfile.TemporaryDirectory)

    def keep(self) -> None:
        """Cancels the automatic deletion of those that exist at present."""
        for closer in list(self._closers):
            closer.delete = False
        for folder in list(self._folders):
            folder._finalizer.detach()
            folder.cleanup = lambda: None


def _instances_of(kind: Any) -> WeakSet[Any]:
    instances: WeakSet[Any] = WeakSet()
    usual_init = kind.__init__

    @wraps(usual_init)
    def __init__(instance: Any, *arguments: Any, **keywords: Any) -> None:
        usual_init(instance, *arguments, **keywords)
        instances.add(instance)

    kind.__init__ = __init__
    return instances
