"""Short texts for the values that a history cannot hold, such as a connection or a function."""

from __future__ import annotations

import inspect
import re
import reprlib
from typing import Any, Final

ADDRESS: Final = re.compile(r" at 0x[0-9a-fA-F]+")


class _Abbreviations(reprlib.Repr):
    def repr_instance(self, value: Any, level: int) -> str:
        try:
            text: str = value.__name__ if inspect.isroutine(value) else ADDRESS.sub("", repr(value))
        except Exception:
            text = f"<{type(value).__name__}>"
        return text if len(text) <= self.maxother else f"{text[: self.maxother - 3]}..."


def abbreviated(value: Any) -> str:
    """Like `reprlib.repr`, but without memory addresses, which may differ between two runs with one seed."""
    return _Abbreviations().repr(value)
