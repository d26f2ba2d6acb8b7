"""Steps, strobes or drifts the host's clock with adjtimex(2), where no other host or node shares the kernel.

The harness has to declare that the kernel is not shared, and the agent checks it as well. Before the first
change, the undo log gets the wall clock, CLOCK_MONOTONIC_RAW (which no fault changes) and the rate between
them; so the correct time can be computed at any moment. Time services that would correct the clock are
stopped first, and restarted by the undo log.

A drift also changes the rate of CLOCK_MONOTONIC, as the kernel has one rate for both clocks. Steps do not.
"""

from __future__ import annotations

import os
import threading
from pathlib import Path

from stormcellar.harness.hosts.agent import command
from stormcellar.harness.hosts.agent.context import OPERATIONS, UNDOERS, Context, HostError, Value
from stormcellar.harness.hosts.agent.linux.adjtimex import Kernel, Rate
from stormcellar.harness.hosts.agent.linux.proc import boot_id

KIND = "clock"
TIME_SERVICES = "time-services"
TIME_SERVICE_UNITS = (
    *("chrony", "chronyd", "systemd-timesyncd", "ntp", "ntpd", "ntpsec", "openntpd"),
    *("vboxadd-service", "virtualbox-guest-utils"),
)
TIME_SERVICE_PROGRAMS = ("chronyd", "ntpd", "openntpd", "systemd-timesyn", "VBoxService")
"""As in /proc/PID/comm, which has at most 15 letters."""
DRIFT_PROBE_S = 0.2
RIGHT_NS = 50_000
"""A smaller offset is not corrected: two clocks cannot be read at the same instant more precisely."""

kernel = Kernel()
_stepping = threading.Lock()


class Strobe(threading.Thread):
    """Steps the clock forth and back until it is stopped, and ends with a step back. It sleeps for durations
    only, since older Pythons wait for an instant on the wall clock."""

    NAP_S = 0.05

    def __init__(self, delta_ns: int, period_ns: int) -> None:
        super().__init__(name="strobe", daemon=True)
        self.jumps = 0
        self._delta_ns = delta_ns
        self._period_ns = period_ns
        self._ends = False

    def run(self) -> None:
        due = kernel.read().raw
        while not self._ends or self.jumps % 2:
            with _stepping:
                kernel.step(self._delta_ns if self.jumps % 2 == 0 else -self._delta_ns)
            self.jumps += 1
            due += self._period_ns
            while not self._ends and (left_ns := due - kernel.read().raw) > 0:
                kernel.sleep(min(self.NAP_S, left_ns / 1e9))

    def stop(self) -> None:
        self._ends = True
        self.join()


_strobe: Strobe | None = None
"""The running strobe of this process."""


@OPERATIONS.add("clock-bump")
def bump(context: Context, args: Value) -> Value:
    """Steps the clock by `offset_ms`. `moved_ns`: the step, measured against the monotonic clock."""
    offset_ns = whole(args, "offset_ms") * 1_000_000
    result = _begin(context, args)
    return {**result, "moved_ns": _moved_by(offset_ns), "strobes": _strobe is not None}


@OPERATIONS.add("clock-drift")
def drift(context: Context, args: Value) -> Value:
    """Lets the clock gain `rate_ppm` microseconds a second more than before the first fault. `gained_ns` in
    `in_ns`: the additional gain, measured against CLOCK_MONOTONIC_RAW; `rate_ppm`: the kernel's own value."""
    usual = _usual(_base(context))
    wanted = usual.changed(whole(args, "rate_ppm"))
    result = _begin(context, args)
    kernel.run_at(wanted)
    before = kernel.read()
    kernel.sleep(DRIFT_PROBE_S)
    after = kernel.read()
    passed = after.raw - before.raw
    return {
        **result,
        "in_ns": passed,
        "gained_ns": after.monotonic - before.monotonic - passed - round(passed * usual.ppm() / 1e6),
        "rate_ppm": _drift_ppm(_base(context)),
    }


@OPERATIONS.add("clock-strobe")
def strobe(context: Context, args: Value) -> Value:
    """Steps the clock by `delta_ms`, `period_ms` later back, and so on. `moved_ns` as in `bump`, of the first
    step."""
    global _strobe
    delta_ns, period_ns = strobe_ns(args)
    result = _begin(context, args)
    _stop_strobe()
    moved_ns = _moved_by(delta_ns)
    _moved_by(-delta_ns)
    _strobe = Strobe(delta_ns, period_ns)
    _strobe.start()
    return {**result, "moved_ns": moved_ns}


@OPERATIONS.add("clock-reset")
def reset(context: Context, args: Value) -> Value:
    """Sets the clock to the correct time. `was_ns` and `left_ns`: its offset before and after; `was_ppm`: the
    drift; `jumps`: of a strobe."""
    _demand_own_kernel(args)
    jumps = _strobe.jumps if _strobe is not None else 0
    was_ns = left_ns = 0
    was_ppm = _drift_ppm(_base(context))
    for entry in context.undo.open():
        if entry.kind == KIND:
            _stop_strobe()
            was_ns, left_ns = _restore(entry.args)
            context.undo.done(entry.n)
    return {"was_ns": was_ns, "left_ns": left_ns, "was_ppm": was_ppm, "jumps": jumps}


@UNDOERS.add(KIND)
def undo(args: Value) -> str:
    if args["boot"] != boot_id():
        return "the clock was set anew when the host restarted"
    _stop_strobe()
    was_ns, left_ns = _restore(args)
    return f"the clock was off by {was_ns / 1e6:+.3f} ms and is now off by {left_ns / 1e6:+.3f} ms"


@UNDOERS.add(TIME_SERVICES)
def undo_time_services(args: Value) -> str:
    command.run(["systemctl", "start", *args["units"]], limit_s=15.0)
    return f"started again: {', '.join(args['units'])}"


# ------------------------------------------------------------------------------------------------------------


def _begin(context: Context, args: Value) -> Value:
    """Prepares the first change: stops time services, and records the correct time in the undo log."""
    _demand_own_kernel(args)
    if _base(context) is None:
        _stop_time_services(context)
        now, rate = kernel.read(), kernel.rate()
        base = {"boot": boot_id(), "real_ns": now.real, "raw_ns": now.raw}
        context.undo.add(KIND, {**base, "tick": rate.tick, "frequency": rate.frequency})
    return {"keepers": _running_time_services()}


def _demand_own_kernel(args: Value) -> None:
    if args.get("shared") is not False:
        raise HostError("this host shares its kernel with others, so its clock must not be changed")
    if args.get("harness_boot") == boot_id():
        raise HostError("the harness runs on the same kernel, so its clock must not be changed")
    if kernel.whose():
        raise HostError(kernel.whose())


def _base(context: Context) -> Value | None:
    """The clocks before the first change; None if nothing was changed."""
    return next((entry.args for entry in context.undo.open() if entry.kind == KIND), None)


def _usual(base: Value | None) -> Rate:
    """The rate without a fault."""
    return kernel.rate() if base is None else Rate(base["tick"], base["frequency"])


def _drift_ppm(base: Value | None) -> float:
    return kernel.rate().ppm() - _usual(base).ppm()


def _offset_ns(base: Value) -> int:
    now = kernel.read()
    passed = now.raw - int(base["raw_ns"])
    gained = round(passed * _usual(base).ppm() / 1e6)
    return now.real - int(base["real_ns"]) - passed - gained


def _restore(base: Value) -> tuple[int, int]:
    """Returns the offset before and after."""
    if kernel.rate() != _usual(base):
        kernel.run_at(_usual(base))
    was_ns = _offset_ns(base)
    if abs(was_ns) > RIGHT_NS:
        kernel.step(-was_ns)
    return was_ns, _offset_ns(base)


def _moved_by(ns: int) -> int:
    """Steps the clock; returns the step as measured against the monotonic clock."""
    with _stepping:
        before = kernel.read()
        kernel.step(ns)
        after = kernel.read()
    return (after.real - after.monotonic) - (before.real - before.monotonic)


def _stop_strobe() -> None:
    global _strobe
    if _strobe is not None:
        _strobe.stop()
        _strobe = None


def _stop_time_services(context: Context) -> None:
    try:
        listed = command.attempt(["systemctl", "is-active", *TIME_SERVICE_UNITS])[1].split()
    except HostError:
        return  # no systemd: the results name those that run, as `keepers`
    units = [unit for unit, state in zip(TIME_SERVICE_UNITS, listed) if state == "active"]  # noqa: B905
    if units:
        context.undo.add(TIME_SERVICES, {"units": units})
        command.run(["systemctl", "stop", *units], limit_s=15.0)


def _running_time_services() -> list[str]:
    """Running programs that would correct the clock."""
    found = []
    for name in os.listdir("/proc"):
        if name.isdigit():
            try:
                program = Path(f"/proc/{name}/comm").read_text(errors="replace").strip()
            except OSError:
                continue
            if program in TIME_SERVICE_PROGRAMS:
                found.append(program)
    return sorted(found)


def whole(args: Value, name: str) -> int:
    value = args[name]
    if isinstance(value, bool) or not isinstance(value, int) or abs(value) > 10**12:
        raise HostError(f"{name} must be a whole number of at most 10^12, not {value!r}")
    return int(value)


def strobe_ns(args: Value) -> tuple[int, int]:
    """The jump and the period of a strobe; raises `HostError`."""
    delta_ns, period_ns = whole(args, "delta_ms") * 1_000_000, whole(args, "period_ms") * 1_000_000
    if period_ns <= 0:
        raise HostError(f"the period of a strobe must be 1 ms or more, not {period_ns // 1_000_000}")
    return delta_ns, period_ns
