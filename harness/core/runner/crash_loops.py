"""Finds supervised programs that exit at every start, by the lines that
`harness/definitions/service/supervisor.py` writes into their logs.

A worker may exit because of a fault, so its exits during the run prove nothing. But all faults are undone at
the end, so a worker that has exited is then watched until it either stays up or has exited a few more times.
A program that only ever fails ends the run at once, unless a fault may be the reason.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.escape import without_colours
from stormcellar.harness.core.interfaces.cluster import ClusterError, Timed
from stormcellar.harness.core.records.log_file import offsets_of

EXITS_MAX: Final = 3
LATE_EXITS_MAX: Final = 4
"""The exits after the run. A queue may give a job three attempts, each of which ends its worker."""
STABLE_S: Final = 3.0
"""A program runs again if it has not exited for this time, plus as long as it ran before. This includes the
supervisor's delay of a second."""
LIFETIME_MAX_S: Final = 10.0
START_MAX_S: Final = 60.0
"""An exit within this time may still be a failed start, because a large project takes long to import."""
POLL_S: Final = 0.25
WATCHED_BYTES_MAX: Final = 500_000
"""A program that has written this much is at work, and its log is too long to read again and again."""
LINES: Final = 5
OF_THE_CODE: Final = ("ModuleNotFoundError", "ImportError", "SyntaxError", "IndentationError")
"""The errors that no fault explains."""
OUTPUT_BYTES_MAX: Final = 200_000
_EXITED: Final = "stormcellar: the program exited with status "
_EXIT: Final = re.compile(rf"{_EXITED}(-?\d+) after ([\d.]+) s, .*\n")
_ERROR: Final = re.compile(
    r'^ +File ".*\n(?: .*\n)*([A-Za-z_][\w.]*(?::.*)?)$|^(\S*(?:Error|Exception)\b.*)', re.MULTILINE
)
"""The line after the frames of a Python traceback, or one that begins like an exception of any language."""
_PARTICULAR: Final = re.compile(r"0x[0-9a-f]+|[\d:.-]{4,}")
"""The addresses, ports and times in a message, which differ between two starts."""


class Exit(NamedTuple):
    """`output` is the end of what the program had written since the exit before."""

    status: int
    after_s: float
    output: str

    @property
    def error(self) -> str:
        """The exception with which the program has failed soon after its start, if it has."""
        errors = exceptions_in(self.output)
        return errors[-1] if errors and self.status and self.after_s <= START_MAX_S else ""

    def describe(self, node: str) -> str:
        """The frames of a traceback are left to the log."""
        lines = [line.strip() for line in self.output.splitlines() if line.strip(" ^~")][-LINES:]
        if not lines:
            said = "it writes nothing"
        elif not self.error:
            said = f"its log ends with: {' / '.join(lines)}"
        elif lines[-1] == self.error.strip():
            said = f"its log ends with: {lines[-1]}"
        else:
            said = f"its last exception was {self.error}"
        return (
            f"the supervised node {node} exits at every start, with status {self.status} after "
            f"{self.after_s:.1f} s; {said}"
        )


def exceptions_in(output: str) -> list[str]:
    """The first line of each."""
    return [after_frames or by_name for after_frames, by_name in _ERROR.findall(without_colours(output))]


def exits_in(log: Path) -> list[Exit]:
    exits, start = [], 0
    with suppress(OSError), log.open("rb") as file:
        for offset in offsets_of(_EXITED.encode(), log):
            file.seek(max(start, offset - OUTPUT_BYTES_MAX))
            output = file.read(max(0, offset - file.tell())).decode(errors="replace")
            if exited := _EXIT.match(file.readline(OUTPUT_BYTES_MAX).decode(errors="replace")):
                exits.append(Exit(int(exited[1]), float(exited[2]), output))
                start = file.tell()
    return exits


class StartWatch:
    """Watches the `logs` of supervised nodes from the start of a run with this `history`. A program may need
    another node or the set-up, so until `begin` is called, only the errors `OF_THE_CODE` count. Those that
    are `allowed` never do."""

    def __init__(self, logs: Mapping[str, Path], history: Sequence[Op], allowed: Sequence[str] = ()) -> None:
        self._logs = dict(logs)
        self._history = history
        self._allowed = allowed
        self._before: dict[str, int] | None = None
        """The number of exits before `begin`."""

    def begin(self) -> None:
        """Called when the programs have all that they need. Further calls change nothing."""
        if self._before is None:
            self._before = {node: len(exits_in(log)) for node, log in self._logs.items()}

    def check(self) -> None:
        """Raises `ClusterError` if a program has failed `EXITS_MAX` times, and always with the same error."""
        for node, log in list(self._logs.items()):
            exits = exits_in(log)
            if self._is_hopeless(exits, node):
                raise ClusterError(exits[-1].describe(node))
            if self._before is not None and log.exists() and log.stat().st_size > WATCHED_BYTES_MAX:
                del self._logs[node]

    def _is_hopeless(self, exits: Sequence[Exit], node: str) -> bool:
        if not exits or any(text in exits[-1].output for text in self._allowed):
            return False
        if not exits[-1].error.startswith(OF_THE_CODE):
            if self._before is None or any(op.process == NEMESIS for op in self._history):
                return False
            exits = exits[self._before[node] :]
        errors = {_PARTICULAR.sub("", exit.error) for exit in exits}
        return len(exits) >= EXITS_MAX and len(errors) == 1 and all(errors)


async def crash_loop(log: Path, clock: Timed, first_s: float) -> Exit | None:
    """Returns the last exit if the program does not stay up. If it has never exited, it is only watched for
    `first_s`."""
    exits = exits_in(log)
    at_first = seen = len(exits)
    since_s = clock.now_s()
    while clock.now_s() - since_s < (STABLE_S + min(exits[-1].after_s, LIFETIME_MAX_S) if exits else first_s):
        await clock.sleep(POLL_S)
        exits = exits_in(log)
        if len(exits) >= at_first + LATE_EXITS_MAX:
            return exits[-1]
        if len(exits) > seen:
            seen, since_s = len(exits), clock.now_s()
    return None
