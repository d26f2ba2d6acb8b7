"""The checks of a host: for each, its probes, their interpretation, and the faults that need it; without
I/O."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any, Final, Literal, NamedTuple

from stormcellar.harness.cluster.agent_bundle import STATE_DIR
from stormcellar.harness.cluster.doctor.probe import Facts
from stormcellar.harness.core.interfaces.fault import HostNeed
from stormcellar.harness.hosts.agent.command import PACKAGES
from stormcellar.harness.hosts.agent.undo import LOG
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

SPACE_MIB_MIN: Final = 512
MEMORY_MIB_MIN: Final = 256
OFFSET_S_MAX: Final = 1.0
"""A larger offset is no jitter, and makes the logs of a run hard to read."""
PYTHON_MIN: Final = (3, 8)

Kernel = Literal["any", "own", "shared"]


class CheckOutcome(NamedTuple):
    """`remedy`: a command or an advice, unless it is `ok`."""

    ok: bool
    detail: str
    remedy: str = ""


class Check(NamedTuple):
    """`need`: the need that it is for; None if it is for every run. `kernel`: only for hosts that share their
    kernel, or only for those that do not. `deep`: not part of the check before a run, which notices the
    problem at once itself. `required`: False if it is only information."""

    name: str
    probes: tuple[str, ...]
    read: Callable[[Facts], CheckOutcome]
    need: HostNeed | None = None
    kernel: Kernel = "any"
    deep: bool = False
    required: bool = True

    def needed(self, needs: frozenset[HostNeed], shared: bool) -> bool:
        """By a run whose faults have these needs, on a host that shares its kernel or does not."""
        if self.kernel != "any" and (self.kernel == "shared") != shared:
            return False
        return self.required and (self.need is None or self.need in needs)


def _python(facts: Facts) -> CheckOutcome:
    text = facts.probes["python"].output
    if not facts.probes["python"].ok:
        return CheckOutcome(False, "python3 is missing", "apt-get install python3")
    version = text.removeprefix("Python ")
    numbers = tuple([int(part) for part in version.split(".")[:2] if part.isdigit()])
    wanted = ".".join(map(str, PYTHON_MIN))
    if numbers < PYTHON_MIN:
        return CheckOutcome(False, f"python3 is {version}, and {wanted} is needed", "apt-get install python3")
    return CheckOutcome(True, version)


def _store(facts: Facts) -> CheckOutcome:
    there = facts.probes["interpreter"].output.split()
    suffix = facts.probes["modules"].output
    if suffix == facts.suffix:
        return CheckOutcome(True, "its python3 is like ours, so the store can be sent")
    if there:
        return CheckOutcome(True, f"{there[0]} is there")
    return CheckOutcome(
        False,
        f"its python3 cannot load our compiled modules ({facts.suffix}), so the store cannot be sent",
        "run the harness with such a Python, or install stormcellar in /opt/stormcellar there",
    )


def _hand(facts: Facts) -> CheckOutcome:
    probe = facts.probes["hand"]
    if not probe.ok:
        return CheckOutcome(True, "not there yet: a run sends it")
    same = probe.output.split()[0] == facts.sha256
    return CheckOutcome(True, "the same as ours" if same else "another version: a run replaces it")


def _program(probe: str, program: str) -> Callable[[Facts], CheckOutcome]:
    def read(facts: Facts) -> CheckOutcome:
        found = facts.probes[probe]
        return CheckOutcome(True, found.output) if found.ok else _missing(program)

    return read


def _tried(
    name: str, worked: str, broken: str, remedy: str, *programs: str
) -> Callable[[Facts], CheckOutcome]:
    """Reads a probe that tries a feature by means of `programs`, after it has printed their paths."""

    def read(facts: Facts) -> CheckOutcome:
        probe = facts.probes[name]
        if probe.ok:
            return CheckOutcome(True, worked)
        for program in programs:
            if f"/{program}" not in probe.output:
                return _missing(program)
        return CheckOutcome(False, f"{broken} ({_last(probe.output)})", remedy)

    return read


def _loop(facts: Facts) -> CheckOutcome:
    if facts.probes["loop"].ok and not facts.probes["ext4"].ok:
        return CheckOutcome(False, "the kernel has no ext4", "modprobe ext4")
    return _free_loop(facts)


def _space(facts: Facts) -> CheckOutcome:
    words = _last(facts.probes["space"].output).split()
    free_mib = int(words[3]) // 1024 if len(words) > 3 and words[3].isdigit() else 0
    if free_mib < SPACE_MIB_MIN:
        remedy = f"free {SPACE_MIB_MIN} MiB below /srv"
        return CheckOutcome(False, f"{free_mib} MiB are free in /srv", remedy)
    return CheckOutcome(True, f"{free_mib:,} MiB free in /srv")


def _memory(facts: Facts) -> CheckOutcome:
    text = facts.probes["memory"].output
    free_mib = int(text) // 1024 if text.isdigit() else 0
    if free_mib < MEMORY_MIB_MIN:
        remedy = f"give it more, or end something: {MEMORY_MIB_MIN} MiB are needed"
        return CheckOutcome(False, f"{free_mib} MiB of memory are available", remedy)
    return CheckOutcome(True, f"{free_mib:,} MiB available")


def _clock(facts: Facts) -> CheckOutcome:
    if facts.offset is None:
        return CheckOutcome(True, "not measured: its date shows no nanoseconds")
    seconds, uncertainty_s = facts.offset
    off = f"{seconds * 1000:+,.0f} ms against ours, within {uncertainty_s * 1000:,.0f} ms"
    if abs(seconds) - uncertainty_s > OFFSET_S_MAX:
        return CheckOutcome(
            False, f"its clock is {off}", "harness heal, if a run left it so, or date -s there"
        )
    return CheckOutcome(True, off)


def _time_daemons(facts: Facts) -> CheckOutcome:
    words = facts.probes["time-daemons"].output.split()
    daemons = sorted({word for word in words if not word.startswith("/")})
    if not daemons:
        return CheckOutcome(True, "no program sets the clock")
    if any(word.startswith("/") for word in words):
        return CheckOutcome(True, f"{', '.join(daemons)}: a fault stops it meanwhile")
    text = f"{daemons[0]} sets the clock, and there is no systemctl by which a fault could stop it"
    return CheckOutcome(False, text, f"end {daemons[0]} there")


def _lock(facts: Facts) -> CheckOutcome:
    """Another run is active if the kernel shows its lock, or if the process in the lock file is alive."""
    about, boot, inode, *rest = [*facts.probes["lock"].output.splitlines(), "", "", ""]
    words = [line.split() for line in rest]
    locked = any(
        line[1] == "FLOCK" and line[5].rpartition(":")[2] == inode for line in words if len(line) == 8
    )
    holder = _json(about).get("holder")
    if not locked and not (holder and holder[2] == boot and any(_lives(line, holder[1]) for line in rest)):
        return CheckOutcome(True, "no run is there")
    return CheckOutcome(
        False,
        f"it is in use by another run (process {holder[0] if holder else 'that just began'} there)",
        "wait for its end, or end that run: its hosts heal themselves",
    )


def _lives(line: str, start: int) -> bool:
    """Whether a line of /proc/PID/stat is of a process that began then, and has not ended."""
    after_name = line.rpartition(")")[2].split()
    return len(after_name) > 19 and after_name[0] not in "ZX" and after_name[19] == str(start)


def _leftovers(facts: Facts) -> CheckOutcome:
    entries: dict[str, str] = {}
    lines = facts.probes["leftovers"].output.splitlines() if facts.probes["leftovers"].ok else []
    for number, line in enumerate(lines[:-1], 1):  # the last was cut off, so never begun, or is our own
        text = _json(line)
        if "done" in text:
            entries.pop(str(text["done"]), None)
        elif "n" in text:
            entries[str(text["n"])] = str(text.get("kind"))
        else:
            remedy = "see what may be left there, then harness heal --set-aside"
            return CheckOutcome(False, f"line {number} of {STATE_DIR}/{LOG} makes no sense", remedy)
    if not entries:
        return CheckOutcome(True, "no leftovers of earlier runs")
    kinds = ", ".join(sorted(set(entries.values())))
    count = f"{len(entries)} entries" if len(entries) > 1 else "an entry"
    return CheckOutcome(True, f"{count} of an earlier run ({kinds}): harness heal undoes it, or the next run")


_modules = _tried(
    "modules",
    "all modules of the fault agent",
    "python3 lacks modules of its own",
    "apt-get install python3",
)
_iptables = _tried(
    "iptables",
    "the table filter can be read",
    "iptables does not work there",
    "modprobe -a ip_tables iptable_filter, or update-alternatives --config iptables",
    "iptables",
)
_statistic = _tried(
    "statistic", "losing packets was tried out", "packets cannot be lost", "modprobe xt_statistic"
)
_nftables = _tried(
    "nftables",
    "a rule was tried out",
    "nftables does not work there",
    "modprobe -a nft_numgen nft_reject_inet",
    "nft",
)
_htb = _tried("htb", "limiting a rate was tried out", "the kernel has no HTB", "modprobe sch_htb", "tc")
_netem = _tried(
    "netem",
    "delaying packets was tried out",
    "the kernel has no netem",
    "modprobe sch_netem, or ask for packets:loss or packets:rate, which need none",
    "tc",
)
_tracer = _tried(
    "tracer",
    "tracing a process was tried out",
    "processes cannot be traced",
    "give the container CAP_SYS_PTRACE, or boot it with kernel.yama.ptrace_scope below 3",
)
_mounts = _tried(
    "mounts",
    "a mount namespace was tried out",
    "no mounts of its own",
    "give the container CAP_SYS_ADMIN, or use a virtual machine",
)
_free_loop = _tried("loop", "one is free", "there are no loop devices", "modprobe loop", "mkfs.ext4", "mount")
_headers = _tried(
    "headers", "a program compiles", "cc does not find the headers of libc", "apt-get install libc6-dev"
)

STORE: Final = "store"
"""The check that only concerns a system whose nodes run the bundled store."""

HOST_CHECKS: Final = (
    Check("python3", ("python",), _python),
    Check("python3 modules", ("modules",), _modules, deep=True),
    Check("ip", ("ip",), _program("ip", "ip")),
    Check("memory", ("memory",), _memory),
    Check("disk space", ("space",), _space),
    Check("clock offset", (), _clock),
    Check("other run", ("lock",), _lock),
    Check("leftovers", ("leftovers",), _leftovers, required=False, deep=True),
    Check(STORE, ("interpreter", "modules"), _store, deep=True),
    Check("hand", ("hand",), _hand, required=False, deep=True),
    Check("iptables", ("iptables",), _iptables, HostNeed.IPTABLES),
    Check("iptables statistic", ("statistic",), _statistic, HostNeed.IPTABLES_STATISTIC),
    Check("nftables", ("nftables",), _nftables, HostNeed.NFTABLES),
    Check("htb", ("htb",), _htb, HostNeed.HTB),
    Check("netem", ("netem",), _netem, HostNeed.NETEM),
    Check("C compiler", ("compiler",), _program("compiler", "cc"), HostNeed.OWN_CLOCK, "shared"),
    Check("C headers", ("headers",), _headers, HostNeed.OWN_CLOCK, "shared", deep=True),
    Check("time daemons", ("time-daemons",), _time_daemons, HostNeed.OWN_CLOCK, "own"),
    Check("mounts", ("mounts",), _mounts, HostNeed.OWN_DISK),
    Check("loop device", ("loop", "ext4"), _loop, HostNeed.OWN_DISK),
    Check("tracer", ("tracer",), _tracer, HostNeed.TRACER),
)


def _missing(program: str) -> CheckOutcome:
    return CheckOutcome(False, f"{program} is missing", f"apt-get install {PACKAGES.get(program, program)}")


def _last(output: str) -> str:
    return next((line.strip() for line in reversed(output.splitlines()) if line.strip()), "no output")


def _json(line: str) -> dict[str, Any]:
    try:
        value = json.loads(line)
    except ValueError:
        return {}
    return value if isinstance(value, dict) else {}
