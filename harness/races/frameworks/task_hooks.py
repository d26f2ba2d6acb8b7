"""Sees the arguments with which the ordinary run of the tests queues a task.

Only the queues that cannot take part in a transaction are hooked. Django's own tasks and Procrastinate are
left out, because they store a task in the application's database, so no worker sees it before the commit.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from functools import cache, partial, wraps
from types import BuiltinMethodType, FrameType, FunctionType
from typing import Any, Final, NamedTuple

from stormcellar.harness.races.frameworks import known
from stormcellar.harness.races.frameworks.frames import end_of_call
from stormcellar.harness.races.frameworks.hook_faults import after_import, contained
from stormcellar.harness.races.model.own_files import is_own_file, is_test_code
from stormcellar.harness.statements.source_lines import method_called_at


class QueuedTask(NamedTuple):
    """`arguments` has those of the task somewhere among its lists and dictionaries. If the tests have
    replaced the method that queues it, it `is_mock`, and `caller` is the frame that has called the
    stand-in."""

    name: str
    arguments: object
    is_mock: bool = False
    caller: FrameType | None = None

    @property
    def may_wait(self) -> bool:
        """Whether the real method may wait for the commit, for all we know."""
        return self.is_mock and not _is_plain_task(self.name)


def _of_celery(task: Any, args: object = None, kwargs: object = None, *_: Any, **__: Any) -> QueuedTask:
    return QueuedTask(task.name, (args, kwargs))


def _by_name(
    app: Any, name: str, args: object = None, kwargs: object = None, *_: Any, **__: Any
) -> QueuedTask:
    return QueuedTask(name, (args, kwargs))


def _of_rq(queue: Any, job: Any, *_: Any, **__: Any) -> QueuedTask:
    return QueuedTask(job.func_name, (job.args, job.kwargs))


def _of_dramatiq(actor: Any, *, args: object = None, kwargs: object = None, **_: Any) -> QueuedTask:
    return QueuedTask(actor.actor_name, (args, kwargs))


def _of_huey(huey: Any, task: Any, *_: Any, **__: Any) -> QueuedTask:
    return QueuedTask(getattr(task, "name", ""), getattr(task, "data", ()))


_METHODS: Final[tuple[tuple[str, str, str, Callable[..., QueuedTask]], ...]] = (
    ("celery.app.task", "Task", "apply_async", _of_celery),
    ("celery.app.base", "Celery", "send_task", _by_name),
    ("rq.queue", "Queue", "enqueue_job", _of_rq),
    ("dramatiq.actor", "Actor", "send_with_options", _of_dramatiq),
    ("huey.api", "Huey", "enqueue", _of_huey),
)
"""Each module, class and method that queues a task, with the function that describes that task."""

_listener: Callable[[QueuedTask], None] | None = None
_is_of_test: Callable[[str], bool] = is_test_code


def listen(
    listener: Callable[[QueuedTask], None] | None, is_of_test: Callable[[str], bool] = is_test_code
) -> None:
    """Replaces the listener of this process, which hears of each task before it is queued. `is_of_test` says
    whether a file belongs to the tests."""
    global _listener, _is_of_test
    _listener, _is_of_test = listener, is_of_test
    if listener:
        _install()


@cache
def _install() -> None:
    for module, owner, method, describe in _METHODS:
        after_import(module, partial(_hook, owner, method, describe))
    after_import("celery.app.task", _hook_mocks)
    after_import("celery.app.task", _hook_fakes)


def _hook(owner: str, method: str, describe: Callable[..., QueuedTask | None], module: Any) -> None:
    owning_class = getattr(module, owner)
    usual = getattr(owning_class, method)

    @wraps(usual)
    def queue(*arguments: Any, **keywords: Any) -> Any:
        __tracebackhide__ = True
        if _listener:
            with contained():
                if task := describe(*arguments, **keywords):
                    _listener(task)
        return usual(*arguments, **keywords)

    setattr(owning_class, method, queue)


def _hook_mocks(celery: Any) -> None:
    """Most tests of a project with Celery replace a task, or its `delay`, by a mock."""
    for name in known.MOCK_MODULES:
        after_import(name, partial(_hook, "CallableMixin", "_mock_call", _of_mock))


def _of_mock(mock: Any, /, *arguments: Any, **keywords: Any) -> QueuedTask | None:
    """A mock need not have a name, so the calling line says what it stands for."""
    caller = sys._getframe(2)
    while caller.f_back and (
        caller.f_globals.get("__name__") in known.MOCK_MODULES or caller.f_code.co_filename == "<string>"
    ):
        caller = caller.f_back
    name, method = (
        method_called_at(*end_of_call(caller)) if is_own_file(caller.f_code.co_filename) else ("", "")
    )
    if method not in known.CELERYS_QUEUING and mock._mock_name not in known.CELERYS_QUEUING:
        return None
    name = name or getattr(mock._mock_parent, "_mock_name", None) or ""
    return QueuedTask(name, (arguments, keywords), True, caller)


def _hook_fakes(celery: Any) -> None:
    """A fake, such as a `lambda` in the place of `delay`, passes through no code that we could hook. So the
    project gets it with a wrapper when it looks that method up. The tests still get the fake itself."""
    usual = celery.Task.__getattribute__

    def __getattribute__(task: Any, name: str) -> Any:
        __tracebackhide__ = True
        value = usual(task, name)
        if _listener and name in known.CELERYS_QUEUING:
            with contained():
                if _is_fake(value) and _is_of_project(sys._getframe(1)):
                    return partial(_call_fake, type(task).__name__, value)
        return value

    celery.Task.__getattribute__ = __getattribute__


def _is_fake(method: Any) -> bool:
    """Whether it is the tests' own code, or something like the `append` of a list."""
    while isinstance(method, partial):
        method = method.func
    code = getattr(method, "__code__", None) or getattr(type(method).__call__, "__code__", None)
    return _is_of_test(code.co_filename) if code else isinstance(method, BuiltinMethodType)


def _is_of_project(frame: FrameType) -> bool:
    """Looks beyond the proxies that Celery puts in the place of a task."""
    while frame.f_back and frame.f_globals.get("__name__") == "celery.local":
        frame = frame.f_back
    return is_own_file(frame.f_code.co_filename) and not _is_of_test(frame.f_code.co_filename)


def _call_fake(name: str, fake: Callable[..., Any], /, *arguments: Any, **keywords: Any) -> Any:
    __tracebackhide__ = True
    if _listener:
        with contained():
            _listener(QueuedTask(name, (arguments, keywords), True, sys._getframe(1)))
    return fake(*arguments, **keywords)


def _is_plain_task(name: str) -> bool:
    """Whether Celery has a task of this name, and queues it in its own way, which waits for no commit."""
    base = sys.modules["celery.app.task"].Task
    tasks = [task for task in _subclasses(base) if task.__name__ == name]
    between = [own for task in tasks for own in task.__mro__ if own is not base]
    methods = [vars(own).get(method) for own in between for method in known.CELERYS_QUEUING]
    return bool(tasks) and not any(isinstance(method, FunctionType) for method in methods)


def _subclasses(base: type) -> Iterator[type]:
    subclass: type
    for subclass in base.__subclasses__():
        yield subclass
        yield from _subclasses(subclass)
