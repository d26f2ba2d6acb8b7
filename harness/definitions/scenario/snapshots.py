"""Puts back what a scenario has noted in its attributes, so that each try begins as the first one did."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from copy import copy
from http.cookiejar import CookieJar
from types import SimpleNamespace
from typing import Any


class Snapshot:
    """The contents of all dictionaries, lists, sets and cookie jars that can be reached from `roots`. Other
    objects, such as connections, are left as they are."""

    def __init__(self, roots: Iterable[object]) -> None:
        self._saved: dict[int, tuple[Any, Any]] = {}
        waiting = list(roots)
        while waiting:
            waiting += self._save(waiting.pop())

    def _save(self, value: Any) -> Iterator[object]:
        """Yields what the value contains."""
        if id(value) in self._saved:
            return
        if isinstance(value, dict | list | set | deque):
            self._saved[id(value)] = value, copy(value)
            yield from value.values() if isinstance(value, dict) else value
        elif isinstance(value, tuple):
            yield from value
        elif isinstance(value, SimpleNamespace | CookieJar):
            yield vars(value)
        elif is_http_client(value):
            yield getattr(value.cookies, "jar", value.cookies)

    def restore(self) -> None:
        for value, saved in self._saved.values():
            value.clear()
            if isinstance(value, dict):
                for key, each in saved.items():  # the `update` of a Counter would add
                    value[key] = each
            else:
                (value.update if isinstance(value, set) else value.extend)(saved)


def is_http_client(value: object) -> bool:
    """Whether it is a blocking client of httpx or requests, which several threads can use at once."""
    kinds = {f"{kind.__module__.partition('.')[0]}.{kind.__name__}" for kind in type(value).__mro__}
    return not kinds.isdisjoint({"httpx.Client", "requests.Session"})
