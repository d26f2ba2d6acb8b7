"""Waits for the application's transactions. We never end one, because the application would then fail through
no fault of its own."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final, TypeVar

from stormcellar.harness.statements.datastores.errors import NotRestorable

PATIENCE_S: Final = 20.0
SIMULATED_PATIENCE_S: Final = 120.0
FIRST_PAUSE_S: Final = 0.005
MIGRATION_TRIES: Final = 20

T = TypeVar("T")


class Patience:
    """`server` names the kind of database in messages. `disconnect` is called after each error."""

    def __init__(self, server: str, limit_s: float, disconnect: Callable[[], None]) -> None:
        self._server = server
        self._limit_s = limit_s
        self._disconnect = disconnect
        self._standing: set[str] = set()
        """The transactions for which we have waited in vain, such as one that holds a leader's lock."""

    def complete(self, work: Callable[[], T]) -> T:
        """Repeats the work while locks are in its way, and several times while the schema changes. It is also
        repeated once after any other error, because the server may have restarted."""
        migration_tries = 0
        end_s, pause_s, has_failed = time.monotonic() + self._limit_s, FIRST_PAUSE_S, False
        while True:
            try:
                return work()
            except (OSError, NotRestorable) as error:
                self._disconnect()
                if isinstance(error, NotRestorable) and error.is_contention:
                    if time.monotonic() >= end_s:
                        raise NotRestorable(
                            f"a transaction of the application has kept its locks for {self._limit_s:g} s; "
                            "let it commit or roll back, even if it has only read"
                        ) from None
                    time.sleep(pause_s)
                    pause_s = min(2 * pause_s, self._limit_s / 40)
                elif getattr(error, "may_be_migration", False) and migration_tries < MIGRATION_TRIES:
                    migration_tries += 1
                    time.sleep(pause_s)
                    pause_s = min(2 * pause_s, self._limit_s / 40)
                elif not has_failed:
                    has_failed = True
                elif isinstance(error, OSError):
                    raise NotRestorable(f"{self._server} cannot be reached: {error}") from None
                else:
                    raise

    def wait_for(self, writers: Callable[[], set[str]]) -> None:
        """Waits for the transactions that are open now, whose writes would otherwise follow a restore."""
        end_s, pause_s = time.monotonic() + self._limit_s, FIRST_PAUSE_S
        awaited = writers() - self._standing
        while awaited and time.monotonic() < end_s:
            time.sleep(pause_s)
            pause_s = min(2 * pause_s, 0.2)
            awaited &= writers()
        self._standing |= awaited
