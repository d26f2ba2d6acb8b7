"""Classifies the exceptions of a client: I/O errors, untranslated refusals by the database, and bugs.

No list of exceptions is complete, as users bring their own clients and libraries. The rules rely on common
conventions: Python's types for input and output, names such as `ConnectionError` and `ReadTimeout`, codes of
the database, and the exception in place of which another one was raised. Any other exception counts as a bug,
since a false alarm costs less than a hidden bug.
"""

from __future__ import annotations

import re
import sysconfig
from os.path import relpath
from pathlib import Path
from traceback import walk_tb
from types import FrameType
from typing import Any, Final, NamedTuple

from stormcellar.checkers.op_errors import EXCEPTION_PREFIX, REFUSAL_PREFIX
from stormcellar.harness.core.interfaces.cluster import Lost, NotSent

IO_NAMES: Final = re.compile(
    "(?<!improper)connect|timeout|timedout|tooslow|deadline|network|transport|unavailable|notavailable"
    "|unreachable|nohost|noserver|sessionexpired|incompleteread|badstatusline|brokenresource|endofchannel"
    "|operationalerror",
    re.IGNORECASE,
)
"""Names of exceptions, or of their codes, for no connection, no response, or half of one. PEP 249 has
`OperationalError` for these."""
REFUSALS: Final = re.compile("ResponseError|ServerError|WatchError|Conflict|Precondition")
"""Names of exceptions for a response of the database, which may have no code."""
AWAY: Final = ("08", "57P")
"""The SQLSTATEs of a failed connection, and of a server that shuts down or starts."""
SQLITE_IO: Final = ("SQLITE_IOERR", "SQLITE_FULL", "SQLITE_CANTOPEN")
"""The codes of SQLite for a failing disk. Its other errors, such as a locked database, are responses."""
LIBRARIES: Final = ("site-packages", "dist-packages", sysconfig.get_path("stdlib"))
OURS: Final = "stormcellar"
MESSAGE_CHARS_MAX: Final = 200
_HARNESS: Final = f"{Path(__file__).parents[2]}/"


class Place(NamedTuple):
    file: str
    line: int

    def __str__(self) -> str:
        return f" ({self.file}, line {self.line})"

    @property
    def short(self) -> str:
        return f"{self.file}:{self.line}"


def place_in(file: str, line: int) -> Place:
    """The place, with a path from the current directory if the file lies below it."""
    return Place(relpath(file) if Path.cwd() in Path(file).parents else file, line)


def recorded(error: BaseException) -> str:
    """The text of the exception for the history. A bug begins with `EXCEPTION_PREFIX` and an untranslated
    refusal with `REFUSAL_PREFIX`; both name file and line."""
    mark, cause = _judged(error)
    if mark:
        return f"{mark}{described(cause)}"
    if isinstance(error, (Lost, NotSent)):
        return str(error)
    return f"{type(error).__name__}: {message(error)}"


def described(error: BaseException) -> str:
    """The exception's type, message, file and line."""
    return f"{name_of(error)}: {message(error)}{place(error) or ''}"


def name_of(error: BaseException) -> str:
    kind = type(error)
    return f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.")


def message(error: BaseException) -> str:
    """The exception's message in one line of at most `MESSAGE_CHARS_MAX`."""
    return " ".join(str(error).split())[:MESSAGE_CHARS_MAX]


def place(error: BaseException) -> Place | None:
    """The innermost frame in the client's own code, as opposed to the harness and libraries."""
    found = [frame for frame in walk_tb(error.__traceback__) if is_of_the_client(frame[0])]
    if not found:
        return None
    frame, line = found[-1]
    return place_in(frame.f_code.co_filename, line)


def wrapped(error: BaseException) -> BaseException | None:
    """The exception that this one wraps explicitly: by `from`, as `reason`, or as the first argument."""
    candidates = (error.__cause__, getattr(error, "reason", None), *error.args[:1])
    return next((candidate for candidate in candidates if isinstance(candidate, BaseException)), None)


def never_connected(error: BaseException) -> bool:
    """Whether the error is a refused connection, also wrapped by a library, and the only attempt. An
    exception that was raised while another one was handled may be due to a second attempt, after a first one
    that succeeded."""
    inner, before = wrapped(error), error.__context__
    if not isinstance(error, ConnectionRefusedError) and (inner is None or not never_connected(inner)):
        return False
    return before is None or before is inner or never_connected(before)


def _judged(error: BaseException) -> tuple[str, BaseException]:
    """The prefix ("" for an I/O error), and the exception that it is based on: in a chain of wrapped
    exceptions the innermost with a known class, in a group the most severe."""
    if isinstance(error, BaseExceptionGroup):
        return max(
            map(_judged, error.exceptions),
            key=lambda outcome: ("", REFUSAL_PREFIX, EXCEPTION_PREFIX).index(outcome[0]),
        )
    chain = [error]
    while (inner := translated(chain[-1])) is not None and inner not in chain:
        chain.append(inner)
    if isinstance(chain[-1], BaseExceptionGroup):
        return _judged(chain[-1])
    ends_so = isinstance(chain[-1], (Lost, NotSent))
    if ends_so or (isinstance(error, (Lost, NotSent)) and _is_ours(_raised_in(error))):
        return "", error
    for cause in reversed(chain):
        mark = _known(cause)
        if mark is not None:
            return mark, cause
    causes = [cause for cause in chain if not isinstance(cause, (Lost, NotSent))]
    own = [cause for cause in causes if is_of_the_client(_raised_in(cause))]
    return EXCEPTION_PREFIX, own[-1] if own else causes[0]


def translated(error: BaseException) -> BaseException | None:
    """The exception in place of which this one was raised: explicitly, or in an `except` of the same
    function, unless it looks like a bug in that handler."""
    inner, before = wrapped(error), error.__context__
    if inner is not None or before is None or before.__traceback__ is None:
        return inner
    mistake = type(error).__module__ == "builtins" and type(error) not in (Exception, RuntimeError)
    return before if before.__traceback__.tb_frame is _raised_in(error) and not mistake else None


def _raised_in(error: BaseException) -> FrameType | None:
    frames = [frame for frame, _ in walk_tb(error.__traceback__)]
    return frames[-1] if frames else None


def is_of_the_client(frame: FrameType | None) -> bool:
    """Whether the frame is in neither the harness nor a library."""
    return frame is not None and not _is_ours(frame) and is_own_file(frame.f_code.co_filename)


def is_own_file(file: str) -> bool:
    """Whether the file belongs to neither the harness nor a library."""
    return not file.startswith(("<", _HARNESS)) and not any(part in file for part in LIBRARIES)


def _is_ours(frame: FrameType | None) -> bool:
    """Goes by the package, because the module that a node runs is called `__main__`."""
    return frame is not None and str(frame.f_globals.get("__package__")).partition(".")[0] == OURS


def _known(error: BaseException) -> str | None:
    """`REFUSAL_PREFIX` or "" (an I/O error) by the type and codes of one exception; None if they do not show
    it."""
    state = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
    if isinstance(state, str):
        return "" if state.startswith(AWAY) else REFUSAL_PREFIX
    if isinstance(of_sqlite := getattr(error, "sqlite_errorname", None), str):
        return "" if of_sqlite.startswith(SQLITE_IO) else REFUSAL_PREFIX
    names = [kind.__name__ for kind in type(error).__mro__]
    number = error.args[0] if "DatabaseError" in names and error.args else None
    if isinstance(number, int):
        # MySQL's drivers raise `OperationalError` with any code, and use 2000 to 2999 for their own. In a
        # class such as `NetworkError`, the number is not the server's, but the system's.
        is_io = any(IO_NAMES.search(name) for name in names if name != "OperationalError")
        return "" if is_io or 2000 <= number < 3000 else REFUSAL_PREFIX
    code = code_of(error)
    if isinstance(code, int) and 400 <= code < 600:
        return REFUSAL_PREFIX if code < 500 else ""
    is_io = isinstance(error, (OSError, EOFError)) or any(map(IO_NAMES.search, (*names, str(code))))
    if is_io and not isinstance(error, ValueError):  # which an invalid address may raise as well
        return ""
    return REFUSAL_PREFIX if code is not None or any(map(REFUSALS.search, names)) else None


def code_of(error: BaseException) -> Any:
    """The status of HTTP or gRPC, or another code of the server."""
    response = getattr(error, "response", None)
    if isinstance(response, dict):  # of botocore
        return response.get("ResponseMetadata", {}).get("HTTPStatusCode")
    for holder in (error, response):
        for name in ("code", "status_code", "status"):
            code = getattr(holder, name, None)
            if code is not None:
                return code() if callable(code) else code
    return None
