"""Notes which guards each test reaches, and which columns it changes.

It is copied beside the project with the two `probe_for_*.py`, and runs in the project's Python, so it imports
nothing of ours. Each test appends one line of JSON to the file in `GUARD_PROBE_FILE`, with the fields of
`selection.Traced`.
"""

from __future__ import annotations

import importlib.util
import json
import os
import re
import sys
from collections.abc import Iterator
from types import FrameType
from typing import Any

TABLE = re.compile(r'\b(?:FROM|INTO|UPDATE)\s+["`]?(\w+)')
ASSIGNED = re.compile(r'(?:\bSET|,)\s+["`]?(\w+)["`]?\s*=')
FACTORIES = re.compile(r"factor(y|ies)|model_bakery")
TEST_MODULES = re.compile(r"(^|\.)(tests?|conftest)(\.|$)|(^|\.)test_\w*$|_test$")
SERVERS = ("django.core.handlers.", "flask.app", "starlette.", "fastapi.", "anyio.")
"""A frame of one of these modules shows that a request is being served."""
ROOT = os.getcwd() + os.sep

_reached: list[dict[str, Any]] = []
_changes: list[dict[str, Any]] = []
_statements = 0


def reach(guard: str) -> None:
    """Is called before the statement of a guard. The next SQL statements will show what it guards."""
    _reached.append({"guard": guard, "table": "", "columns": [], **_caller()})


def _note_statement(sql: object) -> None:
    global _statements
    text = str(sql).lstrip()
    if not (match := TABLE.search(text)):
        return
    _statements += 1
    columns = ASSIGNED.findall(text) if text.startswith("UPDATE") else []
    for reached in _reached:
        reached["table"] = reached["table"] or match[1]
        if reached["table"] == match[1]:
            reached["columns"] = reached["columns"] or columns
    if text.startswith(("UPDATE", "DELETE")):
        _changes.append({"table": match[1], "columns": columns, **_caller()})


def _caller() -> dict[str, Any]:
    """The project's functions on the stack, without those of the test, and who has called them."""
    functions, is_request, is_in_factory, is_in_test = [], False, False, False
    for frame in _stack():
        if frame.f_code.co_name.startswith(("test", "setUp")):
            is_in_test = frame.f_code.co_name.startswith("test")
            break
        module = frame.f_globals.get("__name__", "")
        is_request = is_request or module.startswith(SERVERS)
        is_in_factory = is_in_factory or bool(FACTORIES.search(module))
        if frame.f_code.co_filename.startswith(ROOT) and not TEST_MODULES.search(module):
            functions.append(f"{module}.{frame.f_code.co_name}")
    only_stores = not functions or functions[-1].endswith((".save", ".delete"))
    is_set_up = not is_request and (is_in_factory or only_stores or not is_in_test)
    return {"path": " ".join(functions), "is_request": is_request, "is_set_up": is_set_up}


def _stack() -> Iterator[FrameType]:
    """Asynchronous SQLAlchemy sends its statements in a greenlet, whose callers are in the parent."""
    frame: FrameType | None = sys._getframe()
    greenlet = sys.modules["greenlet"].getcurrent() if "greenlet" in sys.modules else None
    while frame:
        yield frame
        frame = frame.f_back
        if frame is None and greenlet and (greenlet := greenlet.parent):
            frame = greenlet.gr_frame


def watch_statements() -> None:
    if "django" in sys.modules:
        from django.db.backends.utils import CursorWrapper

        execute = CursorWrapper._execute

        def noting(cursor: Any, sql: object, *arguments: Any) -> Any:
            _note_statement(sql)
            return execute(cursor, sql, *arguments)

        CursorWrapper._execute = noting
    if importlib.util.find_spec("sqlalchemy"):
        from sqlalchemy import event
        from sqlalchemy.engine import Engine

        event.listen(
            Engine, "before_cursor_execute", lambda _connection, _cursor, sql, *_: _note_statement(sql)
        )


def begin_test() -> None:
    _reached.clear()
    _changes.clear()
    restart_count()


def restart_count() -> None:
    global _statements
    _statements = 0


def end_test(test: str, has_passed: bool) -> None:
    line = {
        "test": test,
        "has_passed": has_passed,
        "reached": _reached,
        "changes": _changes,
        "statements": _statements,
    }
    with open(os.environ["GUARD_PROBE_FILE"], "a") as file:
        file.write(json.dumps(line) + "\n")
