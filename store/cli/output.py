"""The output of commands: one JSON document (`--json`), tables on a terminal, plain text in a pipe."""

from __future__ import annotations

import errno
import sys
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from stormcellar import escape
from stormcellar.dialing import plain_reason
from stormcellar.json_text import json_text
from stormcellar.stdout import silence_stdout
from stormcellar.store.client.jsonform import Json, failure_json

if TYPE_CHECKING:
    from rich.console import RenderableType

EXIT_FAILED: Final = 1

View: TypeAlias = "Callable[[Any], RenderableType]"
"""Makes the output for a terminal; called with the module `views`."""


@dataclass(frozen=True, slots=True)
class Output:
    """All methods return the exit status."""

    json: bool

    def answer(
        self,
        document: Json,
        plain: bytes | str = b"",
        view: View | None = None,
        status: int = 0,
        exact: bool = False,
    ) -> int:
        """Prints `document` with --json, `view` on a terminal (if given), and `plain` otherwise; `exact`: as
        in `write`."""
        if self.json:
            return write(f"{json_text(document, indent=2)}\n".encode(), status)
        if view is not None and sys.stdout is not None and sys.stdout.isatty():
            from stormcellar.store.cli import views  # slow import
            from stormcellar.terminal import Console

            Console().print(view(views))
            return status
        data = plain.encode(errors="surrogateescape") if isinstance(plain, str) else plain
        return write(data, status, exact)

    def fail(self, sentence: str, code: str, definite: bool, status: int = EXIT_FAILED) -> int:
        """Reports a failure: on stderr, or as JSON on stdout. That is a single line, because it may follow
        the lines of a watch or a follower."""
        if self.json:
            return write(f"{json_text(failure_json(code, sentence, definite))}\n".encode(), status)
        return print_error(sentence, status)

    def fail_write(self, error: OSError) -> int:
        """Reports a file that could not be written."""
        if isinstance(error, FileExistsError):
            return self.fail(f"{error.filename} already exists, and is not overwritten", "bad-request", True)
        full = error.errno in (errno.ENOSPC, errno.EDQUOT)
        sentence = f"{error.filename} cannot be written: {error.strerror}"
        return self.fail(sentence, "disk-full" if full else "disk", True)


def write(data: bytes, status: int = 0, exact: bool = False) -> int:
    """Writes `data` to stdout, with a line end on a terminal unless `exact`. Returns the exit status."""
    if sys.stdout is None:
        return print_error("the answer cannot be written: stdout is closed")
    if data and not exact and sys.stdout.isatty() and not data.endswith(b"\n"):
        data += b"\n"
    try:
        sys.stdout.buffer.write(data)
        sys.stdout.flush()
    except OSError as error:
        silence_stdout()
        return print_error(f"the answer cannot be written: {plain_reason(error)}")
    return status


def print_error(sentence: str, status: int = EXIT_FAILED) -> int:
    escape.print_error("kv", sentence)
    return status
