"""The part of the tracer that watches the functions of a node, and delays its threads in them."""

from __future__ import annotations

import base64
import math
import os
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import Any

from stormcellar.harness.hosts.agent.tracing.breakpoints import CANNOT_WRITE, Breakpoints, Site
from stormcellar.harness.hosts.agent.tracing.delays import AT_ONCE_MAX, Delays
from stormcellar.harness.hosts.agent.tracing.executables import has_socket, process_of, variables_of

PIECE_BYTES = 1 << 20


class CodeOrders:
    """The public methods from `prepare_delays` on are orders. `threads` are those of the node, and `release`
    lets the delayed ones continue. Its programs get the `variables` unless they have their own values."""

    def __init__(
        self, breakpoints: Breakpoints, threads: Collection[int], release: Callable[[], None]
    ) -> None:
        self._breakpoints = breakpoints
        self.variables: dict[str, str] = {}
        self._threads = threads
        self._release = release
        self._delays: Delays | None = None
        self._launches = self._served_launches = 0
        self._files: dict[str, str] = {}

    def on_launch(self) -> None:
        """Short holds could keep a node from ever getting through its start."""
        self._launches += 1
        if self._delays is not None:
            self._delays.suspend()

    def on_trap(self, thread: int) -> float | None:
        """Returns the time until which to hold the thread, or None if the signal is the server's own."""
        if (trapped := self._breakpoints.on_trap(thread)) is None:
            return None
        site, was_planted = trapped
        now_s = time.monotonic()
        if self._delays is None or not was_planted:
            return now_s
        if site in self._delays.barriers:
            self._delays.cut_short(now_s)
            self._release()
            return now_s
        hold = self._delays.on_arrival(site, now_s)
        return now_s if hold is None else hold.until_s

    def tick(self) -> float:
        """Returns the time of the next tick."""
        return math.inf if self._delays is None else self._delays.tick(time.monotonic())

    # Orders ----------------------------------------------------------------------------------------

    def prepare_delays(self) -> dict[str, Any]:
        """A held goroutine keeps one of Go's logical processors, and each garbage collection ends the holds.
        So later programs get more of the former, and fewer of the latter."""
        self.variables = {"GOMAXPROCS": str(len(os.sched_getaffinity(0)) + AT_ONCE_MAX), "GOGC": "400"}
        return {}

    def executables(self) -> dict[str, Any]:
        """The running `programs` that have a socket, by fingerprint, and the `problems` with any others."""
        programs, problems = {}, []
        for pid in sorted(self._threads):
            try:
                if process_of(pid) != pid or not has_socket(pid):
                    continue
                code = self._breakpoints.code_of(pid)
                if code is not None and code.fingerprint not in programs:
                    self._breakpoints.try_writing(pid, code)
                    path = self._files[code.fingerprint] = f"/proc/{pid}/exe"
                    variables = {
                        name: text for name, text in variables_of(pid).items() if name in self.variables
                    }
                    programs[code.fingerprint] = {"path": os.readlink(path), "variables": variables}
            except (FileNotFoundError, ProcessLookupError):
                pass
            except OSError as error:
                problems.append(f"{CANNOT_WRITE}: {error.strerror}")
        return {"programs": programs, "problems": problems, "processor": os.uname().machine}

    def read_executable(self, program: str, offset: int) -> dict[str, Any]:
        """A `piece` of the file in Base64. It is empty at the end, or if the program has exited."""
        with suppress(OSError), open(self._files[program], "rb") as file:
            return {"piece": base64.b64encode(os.pread(file.fileno(), PIECE_BYTES, offset)).decode()}
        return {"piece": ""}

    def watch_functions(self, program: str, entries: Sequence[int]) -> dict[str, Any]:
        self._breakpoints.watch(program, entries, self._threads)
        return {}

    def reached_functions(self) -> dict[str, Any]:
        """Those that have first run since the last order of this kind, each with the seconds since then."""
        now_s = time.monotonic()
        return {
            "reached": [[*site, round(now_s - at_s, 3)] for site, at_s in self._breakpoints.take_reached()]
        }

    def launches(self) -> dict[str, Any]:
        return {"launches": self._launches, "has_served": self._served_launches == self._launches}

    def note_serving(self, launches: int) -> dict[str, Any]:
        """Says that the node has served after so many launches. It may have been started again since."""
        self._served_launches = launches
        if self._delays is not None and launches == self._launches:
            self._delays.resume(time.monotonic())
        return {}

    def delay(self, places: Mapping[str, Mapping[str, Sequence[int]]], seed: int) -> dict[str, Any]:
        """`places` has the addresses for `Delays`, by their purpose and their watched program."""
        self.end_delays()
        sites = {
            purpose: [Site(program, address) for program in programs for address in programs[program]]
            for purpose, programs in places.items()
        }
        self._delays = Delays(self._breakpoints, sites, seed)
        return self.note_serving(self._served_launches)

    def end_delays(self) -> dict[str, Any]:
        """Returns the `count` of the holds. The last `holds` each have their site, the seconds since their
        beginning, their duration, and whether they were long."""
        delays, self._delays = self._delays, None
        if delays is None:
            return {"count": 0, "holds": []}
        delays.end(time.monotonic())
        self._release()
        now_s = time.monotonic()
        holds = [
            [*hold.site, now_s - hold.since_s, hold.until_s - hold.since_s, hold.is_long]
            for hold in delays.holds
        ]
        return {"count": delays.count, "holds": holds}
