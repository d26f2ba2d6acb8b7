"""Notes the tasks that a replay queues, and the mocks that it calls. `side_effects.py` says which count."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Mapping
from functools import partial, wraps
from itertools import islice
from types import FrameType
from typing import Any, Final

from stormcellar.harness.races.replay import hook
from stormcellar.harness.races.replay.messages import Effect
from stormcellar.harness.races.replay.own_files import is_own_file
from stormcellar.harness.statements.drivers.imports import after_import

_MOCKS: Final = ("unittest.mock", "mock.mock")
_QUEUES: Final[list[tuple[str, str, Callable[..., object]]]] = [
    ("celery.app.base", "Celery.send_task", lambda app, name, *_, **__: name),
    ("celery.app.task", "Task.apply", lambda task, *_, **__: task.name),
    ("rq.queue", "Queue.enqueue_job", lambda queue, job, *_, **__: job.func_name),
    ("dramatiq.actor", "Actor.send_with_options", lambda actor, *_, **__: actor.actor_name),
    ("huey.api", "Huey.enqueue", lambda huey, task, *_, **__: task.name),
    ("django.tasks.base", "Task.enqueue", lambda task, *_, **__: task.module_path),
    ("django_tasks.base", "Task.enqueue", lambda task, *_, **__: task.module_path),
    ("django_tasks.task", "Task.enqueue", lambda task, *_, **__: task.module_path),
]
"""The module and the method that queue a task, and the way from its arguments to the task's name."""
_IDEMPOTENCY: Final = re.compile(r"idempoten|dedup|^(task|job)_id$", re.IGNORECASE)
_WRITE: Final = re.compile(r"\s*(INSERT|UPDATE|DELETE)\b", re.IGNORECASE)


class EffectLog:
    """Hooks the mocks and queues of this process, and must see each of its statements.

    A correct loop may call a mock, fail to commit, and begin again. So a call is doubtful if the same call
    was made before such a setback."""

    def __init__(self) -> None:
        self._effects: list[Effect] = []
        self._tentative: list[Effect] = []
        """The calls since the last commit."""
        self._abandoned: list[Effect] = []
        self._statements = 0
        for name in _MOCKS:
            after_import(name, self._hook_mocks)
        for name, method, name_of in _QUEUES:
            after_import(name, partial(self._hook_queue, method, name_of))

    def take(self) -> list[Effect]:
        effects = self._effects
        self._effects, self._tentative, self._abandoned = [], [], []
        return effects

    def note(self, statement: hook.Statement, has_failed: bool) -> None:
        """Takes a statement that has been executed."""
        self._statements += 1
        if not self._tentative:
            return
        is_write = bool(_WRITE.match(statement.sql))
        if has_failed or statement.sql.startswith("ROLLBACK") or (is_write and statement.row_count == 0):
            self._abandoned += self._tentative
            self._tentative = []
        elif statement.sql == "COMMIT" or (is_write and not statement.leaves_transaction_open):
            self._tentative = []

    def _hook_mocks(self, module: Any) -> None:
        usual = module.CallableMixin._increment_mock_call

        def _increment_mock_call(mock: Any, /, *arguments: Any, **keywords: Any) -> None:
            usual(mock, *arguments, **keywords)
            if not _is_spy(mock):
                self._note_call(mock._extract_mock_name(), _key_among(keywords))

        module.CallableMixin._increment_mock_call = _increment_mock_call

    def _note_call(self, name: str, key: str) -> None:
        frame = sys._getframe(2)
        while frame.f_back and _is_of_mock(frame):
            frame = frame.f_back
        _, line, _, column = next(islice(frame.f_code.co_positions(), frame.f_lasti // 2, None))
        call = Effect(name, end=(frame.f_code.co_filename, line or 0, column or 0))
        is_retry = call in self._abandoned
        if is_retry:
            self._abandoned.remove(call)
        self._tentative.append(call)
        self._effects.append(call._replace(key=key, is_doubtful=is_retry))

    def _hook_queue(self, method: str, name_of: Callable[..., object], module: Any) -> None:
        """A task that runs at once and uses the database is judged by its rows, as it may be idempotent."""
        class_name, _, name = method.partition(".")
        if (usual := getattr(owner := getattr(module, class_name, None), name, None)) is None:
            return

        @wraps(usual)
        def queue(*arguments: Any, **keywords: Any) -> Any:
            before = self._statements
            result = usual(*arguments, **keywords)
            if self._statements == before:
                self._effects.append(Effect(str(name_of(*arguments, **keywords))))
            return result

        setattr(owner, name, queue)


def _is_of_mock(frame: FrameType) -> bool:
    """A mock with the signature of a function is called through generated code."""
    return frame.f_globals.get("__name__") in _MOCKS or frame.f_code.co_filename == "<string>"


def _is_spy(mock: Any) -> bool:
    """Whether it passes its calls on to the real function of the project, whose own effects we see."""
    real = mock._mock_wraps or getattr(mock.side_effect, "__wrapped__", None)
    return is_own_file(getattr(getattr(real, "__code__", None), "co_filename", ""))


def _key_among(keywords: Mapping[Any, Any]) -> str:
    """The idempotency key of a call, which may also be among its headers."""
    for name, value in keywords.items():
        if isinstance(name, str) and _IDEMPOTENCY.search(name) and value:
            return str(value)
        if (
            type(value) is dict
            and name in ("headers", "options", "json", "data")
            and (key := _key_among(value))
        ):
            return key
    return ""
