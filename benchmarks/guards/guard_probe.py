"""A plugin of pytest that notes which guards each test reaches, and which columns it changes.

It is copied beside the project, and runs in the project's Python, so it imports nothing of ours. Each test
appends one line of JSON to the file in `GUARD_PROBE_FILE`, with the fields of `selection.Traced`.
"""

from __future__ import annotations

import importlib.util
import json
import os
import re
import sys
from collections.abc import Generator
from typing import Any

import pytest

TABLE = re.compile(r'\b(?:FROM|INTO|UPDATE)\s+["`]?(\w+)')
ASSIGNED = re.compile(r'(?:\bSET|,)\s+["`]?(\w+)["`]?\s*=')
FACTORIES = re.compile(r"factor(y|ies)|model_bakery")
SERVERS = ("django.core.handlers.", "flask.app", "starlette.", "fastapi.", "anyio.")
"""A frame of one of these modules shows that a request is being served."""
ROOT = os.getcwd() + os.sep

_reached: list[dict[str, Any]] = []
_changes: list[dict[str, Any]] = []
_failed: set[str] = set()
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
    functions, is_request, is_in_factory = [], False, False
    frame = sys._getframe().f_back
    while frame and not frame.f_code.co_name.startswith(("test", "setUp")):
        module = frame.f_globals.get("__name__", "")
        is_request = is_request or module.startswith(SERVERS)
        is_in_factory = is_in_factory or bool(FACTORIES.search(module))
        if frame.f_code.co_filename.startswith(ROOT) and "test" not in module:
            functions.append(f"{module}.{frame.f_code.co_name}")
        frame = frame.f_back
    is_in_test = frame is not None and frame.f_code.co_name.startswith("test")
    only_stores = not functions or functions[-1].endswith((".save", ".delete"))
    is_set_up = not is_request and (is_in_factory or only_stores or not is_in_test)
    return {"path": " ".join(functions), "is_request": is_request, "is_set_up": is_set_up}


def pytest_sessionstart() -> None:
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


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if not report.passed:
        _failed.add(report.nodeid)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call() -> None:
    global _statements
    _statements = 0


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    _reached.clear()
    _changes.clear()
    result = yield
    _, separator, names = item.nodeid.partition("::")
    line = {
        "test": os.path.relpath(item.path, ROOT) + separator + names,
        "has_passed": item.nodeid not in _failed,
        "reached": _reached,
        "changes": _changes,
        "statements": _statements,
    }
    with open(os.environ["GUARD_PROBE_FILE"], "a") as file:
        file.write(json.dumps(line) + "\n")
    return result
