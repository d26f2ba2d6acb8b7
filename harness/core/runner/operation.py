"""Carries out one client operation, and decides whether it completes with `ok`, `fail` or `info`.

As in Maelstrom's client.clj, the type is `fail` if the operation certainly had no effect, or is read-only and
so has none anyway. After any other error it is `info`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.history import Op, Type
from stormcellar.checkers.op_errors import GARBLED_PREFIX, NO_VALUE_PREFIX
from stormcellar.checkers.stats import REFUSED
from stormcellar.harness.core.interfaces.calls import (
    CHANGES,
    RETURNED_FALSE,
    Call,
    Caller,
    Refused,
    Undecided,
    UnfitResult,
)
from stormcellar.harness.core.interfaces.cluster import DumpTooLarge, NotSent
from stormcellar.harness.core.interfaces.commands import OverDumpBudget
from stormcellar.harness.core.interfaces.workload import Garbled, Workload
from stormcellar.harness.core.runner import preload
from stormcellar.harness.core.runner.client_exceptions import described, recorded
from stormcellar.harness.core.runner.missing_key import FOUND, NEED_KEY, missing_key
from stormcellar.harness.statements.traces.recorder import enter

NOT_FOUND: Final = "not-found"
"""The start of the error of a change that needed an existing key."""
UNREACHABLE_PAUSE_S: Final = 0.1
"""The minimum duration of a request that cannot be sent. Without it the threads of a stopped node would
consume the operations of all others, and fill the history with failures."""


def outcome_of(definite: bool, is_read_only: bool) -> Type:
    """The type of an operation after an error."""
    return "fail" if definite or is_read_only else "info"


async def perform(workload: Workload, client: Caller, op: Op, timeout_s: float) -> Op:
    """The completion of an invocation; exceptions become its `error`. `timeout_s` is for each call."""
    if op.f in (preload.WRITE, preload.READ):
        workload = preload.PreloadCalls(workload)
    else:
        enter(op)
    try:
        completion = await _performed(workload, client, op, timeout_s)
    except OverDumpBudget as error:
        raise DumpTooLarge(str(error)) from None
    except (Exception, SystemExit) as error:  # an invalid response, or a client that called `sys.exit`
        completion = replace(op, type="info", error=recorded(error))
    if completion.via is None and getattr(client, "roams", False) is True:
        completion = replace(completion, roams=True)
    return workload.completed(completion)


async def _performed(workload: Workload, client: Caller, op: Op, timeout_s: float) -> Op:
    node = _Target(client, op, workload, timeout_s)
    try:
        value = await workload.perform(op, node)
    except Garbled as error:
        return failed(workload, op, not node.has_changed, f"{GARBLED_PREFIX}{error}")
    except Refused as error:
        return failed(workload, op, not node.has_changed, str(error) or REFUSED)
    except _Ended as end:
        return failed(workload, op, end.is_harmless and not node.has_changed, end.error)
    via = None if node.no_value else getattr(client, "via", None)
    position = getattr(client, "position", None)
    return replace(op, type="ok", value=value, error=node.no_value or node.doubt, via=via, position=position)


class _Ended(Exception):
    """A request has ended its operation with this `error`. It `is_harmless` if it certainly changed
    nothing."""

    def __init__(self, error: str, is_harmless: bool) -> None:
        super().__init__(error)
        self.error = error
        self.is_harmless = is_harmless


class _Target:
    """Implements `Target`, and notes what its requests mean for the outcome of the operation. `no_value` is
    the exception by which the last call reported a missing key, and `doubt` says that a change returned
    False."""

    def __init__(self, client: Any, op: Op, workload: Workload, timeout_s: float) -> None:
        self._client = client
        self._op = op
        self._level = op.level or workload.level
        self._behaviours = workload.behaviours
        self._run_seed = workload.run_seed
        self._value_size = workload.value_size
        self._timeout_s = timeout_s
        self.has_changed = False
        self.no_value: str | None = None
        self.doubt: str | None = None

    async def call(self, call: Call) -> Any:
        self.no_value, looks = None, _is_read(call)
        call = Call(
            call.method,
            call.key,
            call.arguments,
            self._level,
            self._behaviours,
            self._run_seed,
            self._value_size,
        )
        try:
            result = await self._client.call(call, self._timeout_s)
        except (UnfitResult, Garbled):
            raise
        except Exception as error:  # `Refused`, `NotSent`, `Lost`, or any exception of a user's own client
            missing = None if isinstance(error, Undecided) else missing_key(error, call)
            if missing is not None and call.method in FOUND:
                self.no_value = f"{NO_VALUE_PREFIX}{described(missing)}"
                return FOUND[call.method]
            if isinstance(error, Refused):
                raise
            if missing is not None and call.method in NEED_KEY:
                raise Refused(f"{NOT_FOUND}: {described(missing)}") from None
            raise _ended(error, looks) from None
        self.has_changed = self.has_changed or not looks
        if result is False and call.method in CHANGES:
            self.doubt = RETURNED_FALSE
        return result

    async def run(self, work: Callable[[Any], Any]) -> Any:
        try:
            result = await self._client.run(self._op.key, work, self._timeout_s)
        except Refused:
            raise
        except Exception as error:
            raise _ended(error, False) from None
        self.has_changed = True
        return result


def _ended(error: Exception, only_looked: bool) -> _Ended:
    text = str(error) if isinstance(error, Undecided) else recorded(error)
    return _Ended(text, only_looked or isinstance(error, NotSent))


def _is_read(call: Call) -> bool:
    return call.method in ("read", "read_entry") or (
        call.method == "txn" and all(access[0] in ("r", "expect") for access in call.arguments[0])
    )


def failed(workload: Workload, op: Op, definite: bool, error: str) -> Op:
    """The completion of an invocation after an error."""
    return replace(op, type=outcome_of(definite, workload.is_read_only(op)), error=error)
