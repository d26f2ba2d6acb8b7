"""The types with which release 0.7.0 let the commands for one key wait for each other."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from weakref import WeakValueDictionary

import trio

from stormcellar.store.resp.draft import Draft
from stormcellar.store.resp.wire import Reply, Words

KeyLocks = WeakValueDictionary[str, trio.Lock]
DraftCommand = Callable[[Draft, Words], Awaitable[Reply]]
