"""The plan: everything that determines a run, written down before the run starts.

On the cluster `sim` the same plan gives the same history, byte for byte. On the others the seed fixes the
operations and the times of the faults, but not how the nodes interleave.

Whether a workload, fault or cluster of that name exists is checked by `harness/one_run/assembly/catalog.py`.
"""

from __future__ import annotations

import dataclasses
import os
import re
import shlex
from collections.abc import Iterable, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Annotated, Final

import msgspec

from stormcellar import levels
from stormcellar.checkers.dumps.comparison import MayDiffer
from stormcellar.checkers.model_names import ALLOWED, demand_model
from stormcellar.checkers.stats import MIN_OK
from stormcellar.harness.core.interfaces.commands import DUMPS, SCRIPTS_MAX
from stormcellar.harness.core.interfaces.fault import MAX_SKEW_S, FaultSpec, OwnFault
from stormcellar.harness.core.interfaces.moves import OTHER, OTHERS, Program, Return
from stormcellar.harness.core.interfaces.situation import parse_program
from stormcellar.harness.core.plan.settings import (
    ANALYSIS_LIMIT,
    SHARE_OK,
    Setting,
    demand,
    flag,
    number,
    settings_of,
    share,
    whole,
)
from stormcellar.harness.core.plan.settings import DAY_S as DAY_S
from stormcellar.harness.core.plan.settings import PlanError as PlanError
from stormcellar.harness.core.plan.sizes import MIB, parse_size, size_text
from stormcellar.harness.core.plan.units import units_by_host
from stormcellar.old_names import keep_attributes
from stormcellar.passwords import masked_setting
from stormcellar.version import versions as versions

keep_attributes(__name__)

NODES_MAX: Final = 99
ROUNDS_MAX: Final = 2000
"""The keys of further rounds would not fit into the integers of some databases."""
VALUE_SIZE_MIN: Final = 32
"""A smaller value has no room for a padding."""
VALUE_SIZE_MAX: Final = 64 * MIB
VALUE_SIZES: Final = f"0, or a size from {size_text(VALUE_SIZE_MIN)} to {size_text(VALUE_SIZE_MAX)}"

DEFAULT_FAULTS: Final = ("partition", "kill", "pause", "clock")

SERVICE: Final = "service"
"""The cluster in the plans that the pytest plugin of earlier releases recorded."""

SEARCHED: Final = ("sim", "maelstrom")
"""The clusters on which a test can be searched, and faults can be aimed at single steps, because all messages
between their nodes pass through us. `harness fuzz` also makes random runs on the others."""
SIMULATED: Final = frozenset({"sim"})
"""The clusters that run in virtual time, and where a seed fixes the whole history."""

KUBERNETES: Final = "kubernetes"
SHARING_CLOCK: Final = ("local", "containers")
"""The clusters whose nodes use this machine's clock, and which leave `clock` out of the default faults."""

STORE_OFFERS: Final = ("quorums", "replicas", "status", "members")

LEVELS: Final = f"{levels.ALLOWED}; for a --system, one or more of its own levels, separated by commas"
LEVEL_HELP: Final = (
    "the consistency level that clients ask for. The bundled store has linearizable, all, quorum, one and "
    "r=R,w=W, where ,sloppy may follow all but the first; other systems have their own levels, and accept "
    "several, separated by commas"
)

CLIENT_COUNTS: Final = "a whole number from 1 to 1000, or a number for each node, such as 2n"
SHARES: Final = "from 0 to 1, or total"

PROJECTS: Final = ("auto", "private", "running")
"""The values of `--project`."""

_NAME: Final = re.compile(r"[a-z][a-z0-9-]{0,62}")
_SYSTEM: Final = re.compile(r"[A-Za-z_]\w*(\.[A-Za-z_]\w*)*:[A-Za-z_]\w*", re.ASCII)
_SET: Final = re.compile(r"[A-Za-z_]\w*=.*", re.ASCII | re.DOTALL)
_NEXT_SETTING: Final = re.compile(r",(?=[A-Za-z_]\w*=)", re.ASCII)
_NODE: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
_FAULT: Final = re.compile(
    r"([a-z][a-z0-9-]*)(:[A-Za-z0-9][A-Za-z0-9.+@=%*?/_-]*)?|delay:[a-z]+=[A-Za-z0-9.+@:#_-]*"
)


def node_names(count: int) -> tuple[str, ...]:
    """n1, n2, ..."""
    return tuple(f"n{number}" for number in range(1, count + 1))


def names_from_zero(count: int) -> tuple[str, ...]:
    """n0, n1, ..., as in Maelstrom."""
    return tuple(f"n{number}" for number in range(count))


class CountedNodes(tuple[str, ...]):
    """The usual names for a number of nodes. The user has not chosen them, so a system may have others."""

    __slots__ = ()


class PerNode(int):
    """A number of clients for each node. A plan has the total instead."""


def parse_concurrency(text: str) -> int:
    """`--concurrency`: the number of clients, or Jepsen's `2n` for two on each node."""
    match = re.fullmatch(r"(\d+)n", text)
    try:
        return PerNode(match[1]) if match else int(text)
    except ValueError:
        raise PlanError(f"--concurrency is {text!r}; allowed: {CLIENT_COUNTS}") from None


def parse_availability(text: str) -> float:
    """`--availability`: a share, or Maelstrom's `total`."""
    try:
        return 1.0 if text == "total" else float(text)
    except ValueError:
        raise PlanError(f"--availability is {text!r}; allowed: {SHARES}") from None


def parse_nodes(text: str) -> tuple[str, ...]:
    """`--nodes`: the number of nodes, or their names with commas between."""
    if re.fullmatch(r"-?\d+", text):
        count = int(text)
        demand(1 <= count <= NODES_MAX, "--nodes", text, f"1 to {NODES_MAX} nodes")
        return CountedNodes(node_names(count))
    return tuple(text.split(","))


def parse_names(text: str) -> tuple[str, ...]:
    return tuple(text.split(","))


def _nodes_text(nodes: tuple[str, ...]) -> str:
    return str(len(nodes)) if nodes == node_names(len(nodes)) else ",".join(nodes)


def parse_faults(text: str) -> tuple[str, ...]:
    """`--faults`: NAME or NAME:CHOICE with commas between, or `none`."""
    return () if text == "none" else tuple(text.split(","))


@lru_cache(maxsize=4096)
def program_of(situation: str) -> Program:
    """The moves of a `--situation`. An empty one has none. Raises `PlanError`."""
    try:
        program = parse_program(situation) if situation else Program()
    except ValueError as error:
        raise PlanError(f"--situation is {situation!r}; {error}") from None
    for fault in program.faults:
        if not _FAULT.fullmatch(fault):
            raise PlanError(
                f"--situation has {fault!r}; write each fault as NAME or NAME:CHOICE, as in kill:one"
            )
    return program


def parse_set(text: str) -> tuple[str, ...]:
    """`--set`: NAME=VALUE, or several with commas between. A value may contain commas, too."""
    return () if text == "none" else tuple(_NEXT_SETTING.split(text))


def _pairs(help: str) -> Setting:
    return Setting(help, "NAME=VALUE", parse_set, lambda pairs: ",".join(pairs) or "none", repeated=True)


def last_of_each(settings: Iterable[str]) -> tuple[str, ...]:
    """The last setting (NAME=VALUE) of each name."""
    return tuple({setting.partition("=")[0]: setting for setting in settings}.values())


def parse_command(text: str) -> tuple[str, ...]:
    """`--bin`: the path of a file, or a command line in a shell's notation."""
    return (text,) if Path(text).is_file() else tuple(shlex.split(text))


def compose_paths(text: str) -> tuple[Path, ...]:
    """`--compose`: one path, or several with the separator of `COMPOSE_FILE` between them."""
    return tuple(map(Path, [text] if os.path.exists(text) else text.split(os.pathsep)))


class Plan(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A field with a `Setting` is an option of `harness run`, and described there.

    `demo` is NAME/PART for a part of `harness demo NAME`, which defines the operations and faults itself.
    `argv` and `versions` record how the run was made; nothing depends on them.

    `objects` names the arguments that a program gave as Python objects
    (`harness/one_run/assembly/definition.py`); `system` and `workload` may then be mere descriptions. If the
    program was a test, `test` is its id in pytest, and `call` counts its runs from 1.

    The others describe the system, so that the history can be analyzed without its class. `promises`: the
    model that each of its levels promises, the default level first. `transactions`: the isolation model that
    they promise. `operations`: the methods of its clients. `defaults`: its own defaults of options, as on the
    command line. `may_lose`: the levels at which it may lose acknowledged changes. `every_node_serves`,
    `has_failover`, `interleaved_shards`, `expected_exits`, `may_differ` and `bug_patterns`: see `Database`.
    `unpromised`: those of the `faults` that it does not promise to survive.
    `own_faults`: the faults that it or the scenario declares.

    `prepared_for` has the faults of all rounds that have shared its cluster. They decide whether the nodes
    have a tracer, a relay or a disk of their own, so a repetition is prepared for them, too.

    `offers`: what only some systems have.

    | | |
    |---|---|
    | `quorums` | levels that are numbers of replicas, as those of the bundled store, in place of `promises` |
    | `replicas` | `replication` copies of each key, of which it is known when they should answer |
    | `status` | nodes that report their clock and the members they see |
    | `copies` | a client that can read each replica |
    | `dumps` | a client that generates and executes commands, and dumps a namespace |
    | `repair` | a promise to survive some kind of damage to the files of one node |
    | `members` | members that the harness can change |
    | `program` | nodes that run the program `bin` |
    """

    workload: Annotated[str, Setting("what the clients do", "NAME")] = "register"
    level: Annotated[str, Setting(LEVEL_HELP, allowed=LEVELS)] = "linearizable"
    expect: Annotated[
        str,
        Setting(
            "the consistency model that the history must satisfy, such as linearizable, sequential, causal, "
            "read-committed, snapshot-isolation or serializable",
            "MODEL",
            default="what the system promises",
            allowed=ALLOWED,
        ),
    ] = ""
    cluster: Annotated[
        str, Setting("where the nodes run", "NAME", default="sim, or one that suits the system")
    ] = "sim"
    nodes_file: Annotated[
        str,
        Setting(
            "the file that lists the hosts for --cluster ssh; see docs/how-to/hosts.md",
            "FILE",
            default="none",
        ),
    ] = ""
    lab: Annotated[
        str,
        Setting(
            "use this running lab for --cluster netns or vagrant", "NAME", default="start one for the run"
        ),
    ] = ""
    units: Annotated[
        tuple[str, ...],
        Setting(
            "test the servers that these units of systemd already run on the hosts, the database's unit "
            "first; HOST=UNIT+UNIT gives a host other units, as for a witness",
            "NAMES",
            parse_faults,
            lambda units: ",".join(units) or "none",
        ),
    ] = ()
    compose: Annotated[
        str,
        Setting(
            "test the containers of this Compose file or directory; can be repeated; "
            "see docs/how-to/containers.md",
            "FILE",
            default="none",
            separator=os.pathsep,
        ),
    ] = ""
    profile: Annotated[
        tuple[str, ...],
        Setting(
            "enable this Compose profile; can be repeated",
            "NAME",
            parse_names,
            ",".join,
            default="COMPOSE_PROFILES",
            repeated=True,
        ),
    ] = ()
    project: Annotated[
        str,
        Setting(
            "which containers to test: private starts a copy of the project, running uses your own "
            "containers, and auto uses yours if they are running",
            "WHICH",
            allowed="private (a copy that the run starts), running (yours), or auto (yours if they run)",
        ),
    ] = "auto"
    share: Annotated[
        tuple[str, ...],
        Setting(
            "let a private copy use this path, volume, network or setting; can be repeated",
            "NAME",
            lambda name: () if name == "none" else (name,),
            ",".join,
            default="none",
            repeated=True,
        ),
    ] = ()
    skip_override: Annotated[bool, Setting("ignore the compose.override.yaml beside the Compose file")] = (
        False
    )
    heal_after_s: Annotated[
        float,
        number(
            "hosts undo all faults if they lose contact with the harness for this long",
            "seconds",
            3600,
            low=2,
        ),
    ] = 10.0
    system: Annotated[
        str,
        Setting(
            "the system to test: a name from `harness list systems`, or MODULE:CLASS for your own",
            "NAME",
            default="the bundled store",
        ),
    ] = "store"
    set: Annotated[
        tuple[str, ...],
        _pairs("change a setting of the system; can be repeated"),
    ] = ()
    behaviours: Annotated[
        tuple[str, ...],
        Setting(
            "switch on these optional behaviours of the system's client, separated by commas",
            "NAMES",
            parse_faults,
            lambda names: ",".join(names) or "none",
        ),
    ] = ()
    value_size: Annotated[
        int,
        Setting(
            "pad each value to this size, such as 100, 64KiB or 1MB; see docs/how-to/large-data.md",
            "SIZE",
            parse_size,
            size_text,
            default="no padding",
            allowed=VALUE_SIZES,
        ),
    ] = 0
    preload_keys: Annotated[
        int, whole("write this many keys before the first fault, and check them at the end", 0, 10_000_000)
    ] = 0
    world: Annotated[
        tuple[str, ...],
        _pairs("change a condition of the simulation, such as latency=20; can be repeated"),
    ] = ()
    bin: Annotated[
        tuple[str, ...],
        Setting(
            "the program that each node runs with --system maelstrom; put its arguments after --",
            "FILE",
            parse_command,
            shlex.join,
            default="none",
        ),
    ] = ()
    quiet_time_s: Annotated[
        float,
        number("how long these programs get no requests before the final reads", "seconds", 3600),
    ] = 10.0
    availability: Annotated[
        float,
        dataclasses.replace(
            share("the run is invalid unless this share of all operations succeeds; total means all"),
            parse=parse_availability,
            allowed=SHARES,
        ),
    ] = 0.0
    nodes: Annotated[
        tuple[str, ...],
        Setting(
            "the number of nodes, or their names, separated by commas",
            "N|NAMES",
            parse_nodes,
            _nodes_text,
            default="5, or all hosts of --nodes-file",
        ),
    ] = node_names(5)
    services: Annotated[
        tuple[str, ...],
        Setting(
            "the Compose services that make up each node, in the order of --nodes, such as "
            "db-1+proxy-1,db-2+proxy-2",
            "LIST",
            parse_names,
            ",".join,
            default="the service with the node's name",
        ),
    ] = ()
    clients: Annotated[
        tuple[str, ...],
        Setting(
            "send requests only to these nodes, on the clusters sim, local, containers, systemd and "
            "kubernetes",
            "NAMES",
            parse_names,
            ",".join,
            default="all",
        ),
    ] = ()
    replication: Annotated[
        int,
        whole(
            "the number of replicas of each key",
            1,
            NODES_MAX,
            "a whole number from 1 to the number of nodes",
            default="3, or the number of nodes if that is less",
        ),
    ] = 3
    faults: Annotated[
        tuple[str, ...],
        Setting(
            "the faults to inject, separated by commas, or none. Each is a NAME from `harness list faults`, "
            "or a variant such as kill:majority or packets:loss=0.3",
            "LIST",
            parse_faults,
            lambda faults: ",".join(faults) or "none",
            default="partition,kill,pause,clock; no clock on local or containers",
        ),
    ] = DEFAULT_FAULTS
    situation: Annotated[
        str,
        Setting(
            "play these faults in this order, again and again, in place of random ones, such as "
            "'wipe:other during partition:isolate@replica'; see docs/reference/faults/README.md",
            "TEXT",
            lambda text: "" if text == "none" else " ".join(text.split()),
            default="none",
        ),
    ] = ""
    time_limit_s: Annotated[float, number("how long clients and faults run", "seconds", DAY_S)] = 60.0
    min_operations: Annotated[
        int,
        whole("let a run without faults continue past its time limit until it has this many", 0, 1_000_000),
    ] = 0
    concurrency: Annotated[
        int,
        dataclasses.replace(
            whole("the number of concurrent clients; 2n means two for each node", 1, 1000, CLIENT_COUNTS),
            parse=parse_concurrency,
        ),
    ] = 10
    rate: Annotated[
        float, number("operations per second, for all clients together", "operations per second", 1_000_000)
    ] = 200.0
    op_timeout_s: Annotated[
        float,
        dataclasses.replace(
            number("how long a client waits for a response", "seconds", 3600, low=0.001),
            default="1s; 10s for a service",
        ),
    ] = 1.0
    fault_interval_s: Annotated[
        float, number("the average time between two injections of each fault", "seconds", DAY_S)
    ] = 10.0
    fixed_timing: Annotated[
        bool,
        Setting(
            "heal each fault on time, even if no node has taken over from the leader yet; --fault-interval "
            "implies this, except in a situation"
        ),
    ] = False
    max_skew_s: Annotated[
        float,
        dataclasses.replace(
            number("the largest jump of a clock, for faults without an amount", "seconds", 365 * DAY_S, 0.01),
            default="about 4m; 500ms for a service",
        ),
    ] = MAX_SKEW_S
    repair: Annotated[
        str,
        Setting(
            "which nodes to repair after the last fault: all, or majority, to check first that a majority "
            "serves without the others",
            "WHICH",
            allowed="all, or majority, which must first serve without the others",
        ),
    ] = "all"
    recovery_limit_s: Annotated[
        float,
        dataclasses.replace(
            number(
                "every kind of operation must work again this soon after the faults; 0 skips the check",
                "seconds",
                DAY_S,
            ),
            allowed=f"from 0 (not checked) to {DAY_S} seconds",
            share=True,
        ),
    ] = 30.0
    failover_limit_s: Annotated[
        float,
        dataclasses.replace(
            number(
                "another node must acknowledge changes this soon after the leader is gone", "seconds", 3600
            ),
            default="the description's, or no limit",
            allowed="from 0 (no limit) to 3600 seconds",
            share=True,
        ),
    ] = 0.0
    outage_limit_s: Annotated[
        float,
        dataclasses.replace(
            number("no time without an acknowledged write may be longer than this", "seconds", 3600),
            default="no limit",
            allowed="from 0 (no limit) to 3600 seconds",
            share=True,
        ),
    ] = 0.0
    allow_errors: Annotated[
        tuple[str, ...],
        Setting(
            "do not count these errors as violations, such as AssertionError in a log, 500 for HTTP, or all",
            "KINDS",
            parse_faults,
            lambda kinds: ",".join(kinds) or "none",
        ),
    ] = ()
    forbid_errors: Annotated[
        tuple[str, ...],
        Setting(
            "also count these errors in the nodes' logs as violations, such as KeyError, or all",
            "KINDS",
            parse_faults,
            lambda kinds: ",".join(kinds) or "none",
        ),
    ] = ()
    accept: Annotated[
        tuple[str, ...],
        Setting(
            "do not count a known violation whose reason contains this text; can be repeated",
            "TEXT",
            lambda text: () if text == "none" else (text,),
            ",".join,
            default="none",
            repeated=True,
        ),
    ] = ()
    analysis_limit_s: Annotated[float, ANALYSIS_LIMIT] = 60.0
    min_ok: Annotated[float, SHARE_OK] = MIN_OK
    schedule: Annotated[
        str,
        Setting(
            "play the operations and faults in this file, which has the format of history.jsonl",
            "FILE",
            default="random",
        ),
    ] = ""
    namespaces: Annotated[
        int,
        whole(
            "the number of namespaces in the workload dumps; with another workload, commands run beside it",
            0,
            SCRIPTS_MAX,
            default="the system's namespaces_per_round for dumps, and otherwise none",
        ),
    ] = 0
    writers: Annotated[
        int,
        whole("how many clients at once send commands to a namespace during the faults; 0 for none", 0, 100),
    ] = 1
    round: Annotated[
        int,
        whole("use the keys of this round of a search, as a schedule from that round needs", 0, ROUNDS_MAX),
    ] = 0
    round_time_s: Annotated[
        float,
        dataclasses.replace(
            number("the length of the rounds on a real cluster", "seconds", DAY_S),
            default="about 1m if the run is long",
            allowed=f"from 0 (the default) to {DAY_S} seconds",
            share=True,
        ),
    ] = 0.0
    one_history: Annotated[bool, Setting("keep a long run in one unbroken history")] = False
    stop_on_violation: Annotated[bool, Setting("stop the run at the first violation")] = False
    traces: Annotated[bool, Setting("record what every node did for each operation")] = False
    seed: Annotated[
        int,
        whole(
            "the seed of all random choices",
            0,
            2**63 - 1,
            "a whole number from 0 to 2^63-1",
            default="a random one, which is printed",
        ),
    ] = 0
    demo: str = ""
    objects: tuple[str, ...] = ()
    test: str = ""
    call: int = 0
    argv: tuple[str, ...] = ()
    versions: dict[str, str] = {}
    promises: dict[str, str] = {}
    transactions: str = ""
    operations: tuple[str, ...] = ()
    defaults: dict[str, str] = {}
    may_lose: tuple[str, ...] = ()
    every_node_serves: bool = True
    has_failover: bool = False
    interleaved_shards: int = 1
    expected_exits: dict[str, str] = {}
    bug_patterns: tuple[str, ...] = ()
    may_differ: dict[str, MayDiffer] = {}
    unpromised: tuple[str, ...] = ()
    own_faults: tuple[OwnFault, ...] = ()
    offers: tuple[str, ...] = STORE_OFFERS
    prepared_for: tuple[str, ...] = ()

    @property
    def fault_specs(self) -> tuple[FaultSpec, ...]:
        """`faults`, parsed."""
        return tuple([FaultSpec.parse(text) for text in self.faults])

    @property
    def program(self) -> Program:
        """The moves of its situation. Raises `PlanError`."""
        return program_of(self.situation)

    @property
    def awaits_failovers(self) -> bool:
        """Whether its faults last until another node has taken over."""
        return self.has_failover and len(self.nodes) > 1 and not self.fixed_timing

    @property
    def is_test(self) -> bool:
        """Whether a program defines parts of the run, so that the plan alone cannot repeat it."""
        return bool(self.objects) or self.cluster == SERVICE

    @property
    def levels(self) -> tuple[str, ...]:
        """Those of the run. Operations without one have the first."""
        return (self.level,) if "quorums" in self.offers else tuple(self.level.split(","))

    @property
    def has_levels(self) -> bool:
        return bool(self.promises) or "quorums" in self.offers

    @property
    def faults_option(self) -> str:
        """The option that has named its faults, for messages."""
        return "--situation" if self.situation else "--faults"

    def validate(self) -> None:
        """Raises `PlanError` for the first setting that is not allowed."""
        allowed = "a name of lowercase letters, digits and hyphens"
        demand(bool(_NAME.fullmatch(self.cluster)), "--cluster", repr(self.cluster), allowed)
        fits = _NAME.fullmatch(self.workload) or _SYSTEM.fullmatch(self.workload)
        demand(bool(fits), "--workload", repr(self.workload), f"{allowed}, or MODULE:CLASS")
        _check_nodes(self.nodes)
        count, copies = len(self.nodes), self.replication
        allowed = f"a whole number from 1 to {count} (the number of nodes)"
        demand(1 <= copies <= count, "--replication", str(copies), allowed)
        for name, setting in SETTINGS.items():
            setting.check(name, getattr(self, name))
        demand(self.repair in ("all", "majority"), "--repair", repr(self.repair), "all or majority")
        is_size = not self.value_size or VALUE_SIZE_MIN <= self.value_size <= VALUE_SIZE_MAX
        demand(is_size, "--value-size", size_text(self.value_size), VALUE_SIZES)
        if self.min_operations and self.faults:
            raise PlanError(
                "--min-operations is only for runs with --faults none; raise --time-limit instead"
            )
        if self.round_time_s:
            least_s = self.time_limit_s / ROUNDS_MAX
            allowed = f"at least {least_s:g} seconds with this --time-limit"
            demand(self.round_time_s >= least_s, "--round-time", f"{self.round_time_s:g}", allowed)
        _check_expected(self.expect)
        self._check_level()
        _check_faults(self.faults)
        _check_unique("--behaviours", self.behaviours, "each behaviour once")
        if self.situation:
            self._check_situation()
        check_host_options(self.cluster, self.nodes_file, self.lab)
        self._check_units()
        self._check_containers()
        if not self.is_test:
            fits = _SYSTEM.fullmatch(self.system) or _NAME.fullmatch(self.system)
            demand(bool(fits), "--system", repr(self.system), "a name in harness list, or MODULE:CLASS")
        if bool(self.bin) != ("program" in self.offers):
            raise PlanError("--system maelstrom and --bin FILE, the program of a node, must be used together")
        for name in ("quiet_time_s", "availability"):
            if not self.bin and getattr(self, name) != getattr(Plan(), name):
                raise PlanError(f"{flag(name)} is only for --system maelstrom")
        if self.failover_limit_s and not self.has_failover:
            raise PlanError(
                "--failover-limit is only for a described database that has a failover, so leave it out"
            )
        for text in self.accept:
            demand(
                len(text.strip()) > 2,
                "--accept",
                repr(text),
                "a part of a violation's reason, such as a rule",
            )
        for text in self.set:
            demand(bool(_SET.fullmatch(text)), "--set", repr(text), "NAME=VALUE")

    def _check_situation(self) -> None:
        program = self.program
        if set(self.faults) != set(program.faults):
            raise PlanError(
                "--situation names the faults itself, so leave out --faults, or pass --situation none"
            )
        if program.arm and self.cluster in (*SIMULATED, "maelstrom"):
            raise PlanError(
                f"--situation with a step needs real nodes; on the cluster {self.cluster}, "
                f"pass --faults {program.arm.fault} in its place"
            )
        if program.is_alone and len(self.nodes) > 1:
            raise PlanError(f"--situation {self.situation!r} has a single node, so leave out --nodes")
        if any(move.relative in (OTHER, OTHERS) for move in program.injections) and len(self.nodes) == 1:
            raise PlanError(f"--situation {self.situation!r} needs several nodes, so raise --nodes")
        for move in program.moves:
            if isinstance(move, Return) and not set(move.target.split("+")) <= set(self.nodes):
                targets = [each.target for each in program.injections if each.fault.name == move.name]
                allowed = f"nodes joined by '+', or the target of an injection of {move.name}"
                demand(
                    move.target in filter(None, targets),
                    "--situation",
                    f"heal {move.name}:{move.target}",
                    allowed,
                )
        has_own_order = self.schedule and self.workload != DUMPS  # whose schedule only has commands
        if has_own_order or self.repair != "all":
            other = "--schedule" if has_own_order else f"--repair {self.repair}"
            raise PlanError(f"--situation and {other} both decide the order of the faults; leave out one")

    def _check_units(self) -> None:
        if self.cluster == "systemd" and not self.units:
            raise PlanError("--cluster systemd needs --units NAMES: the units that run the servers")
        if self.units and self.cluster != "systemd":
            raise PlanError(f"--units is only for --cluster systemd, and this is {self.cluster}")
        if self.units:
            units_by_host(self.units, self.nodes)

    def _check_containers(self) -> None:
        if bool(self.compose or "containers" in self.objects) != (self.cluster == "containers"):
            raise PlanError("--cluster containers and --compose FILE must be used together")
        demand(self.project in PROJECTS, "--project", repr(self.project), ", ".join(PROJECTS))
        for name in ("profile", "project", "share", "skip_override"):
            if not self.compose and getattr(self, name) != getattr(Plan(), name):
                raise PlanError(f"{flag(name)} is only for --compose, and the cluster is {self.cluster}")
        if self.clients and self.cluster not in ("containers", KUBERNETES, "local", "sim", "systemd"):
            raise PlanError(
                "--clients is only for --cluster containers, kubernetes, local, sim or systemd, "
                f"and this is {self.cluster}"
            )
        unknown = [name for name in self.clients if name not in self.nodes]
        demand(not unknown, "--clients", ",".join(unknown), f"some of {', '.join(self.nodes)}")
        count = f"{len(self.services)} for {len(self.nodes)} nodes"
        demand(len(self.services) in (0, len(self.nodes)), "--services", count, "one item for each node")

    def _check_level(self) -> None:
        if self.promises:
            names = self.level.split(",")
            allowed = f"{', '.join(self.promises)}, or several, separated by commas"
            demand(set(names) <= self.promises.keys(), "--level", repr(self.level), allowed)
            _check_unique("--level", names, "each level once")
            return
        try:
            levels.parse_level(self.level, self.replication)
        except levels.LevelError as error:
            raise PlanError(f"--level: {error}") from None


SETTINGS: Final = settings_of(Plan)


def check_host_options(cluster: str, nodes_file: str, lab: str) -> None:
    """Raises `PlanError` for a missing `--nodes-file`, or an option of another cluster."""
    if cluster == "systemd":
        if bool(nodes_file) == bool(lab):
            raise PlanError("--units needs either --nodes-file FILE or --lab NAME, which names the hosts")
        return
    if cluster == "ssh" and not nodes_file:
        raise PlanError("--cluster ssh needs --nodes-file FILE, which names its hosts")
    if nodes_file and cluster != "ssh":
        raise PlanError(f"--nodes-file {nodes_file} is only for --cluster ssh, and this is {cluster}")
    if lab and cluster not in ("netns", "vagrant"):
        raise PlanError(f"--lab {lab} is only for --cluster netns or vagrant, and this is {cluster}")


def default_faults(cluster: str, node_count: int, faults: Sequence[str] = DEFAULT_FAULTS) -> tuple[str, ...]:
    """No clock skew where the nodes' clocks are this machine's or not ours, and no partition of one node."""
    keeps_clocks = cluster in (*SHARING_CLOCK, "systemd", KUBERNETES)
    excluded = {"clock" if keeps_clocks else "", "partition" if node_count < 2 else ""}
    return tuple([fault for fault in faults if FaultSpec.parse(fault).name not in excluded])


def defaults_for(cluster: str, nodes: tuple[str, ...]) -> Plan:
    """The defaults that depend on the cluster and the number of its nodes, in a plan without those two."""
    count = len(nodes)
    return Plan(faults=default_faults(cluster, count), replication=min(Plan().replication, count))


def changed_settings(plan: Plan) -> list[str]:
    """The names of the settings that differ from their defaults, without the seed. The nodes of Maelstrom's
    programs are always among them, because their default names depend on the other settings."""
    defaults = defaults_for(plan.cluster, plan.nodes)

    def is_changed(name: str) -> bool:
        write = SETTINGS[name].write
        if name == "fixed_timing":
            is_implied = is_changed("fault_interval_s") and not plan.situation
            return plan.has_failover and plan.fixed_timing != is_implied
        return write(getattr(plan, name)) != plan.defaults.get(name, write(getattr(defaults, name)))

    return [
        name for name in SETTINGS if name != "seed" and (is_changed(name) or (name == "nodes" and plan.bin))
    ]


def without_secrets(plan: Plan) -> Plan:
    """The plan as a report may show it, in which settings such as `password` are masked."""
    hidden = {setting: masked_setting(setting) for setting in plan.set}
    hidden |= {f"--set={setting}": f"--set={shown}" for setting, shown in hidden.items()}
    argv = tuple([hidden.get(word, word) for word in plan.argv])
    return msgspec.structs.replace(plan, set=tuple([hidden[setting] for setting in plan.set]), argv=argv)


def replay_command(plan: Plan) -> str:
    """The shell command that repeats the run: every option that differs from its default, and the seed. For a
    test of the pytest plugin, pytest's; for a part of a demo, the whole demo. Secrets are masked."""
    plan = without_secrets(plan)
    if plan.is_test:
        return shlex.join(plan.argv) or "the same call of run(), with this run's directory as plan"
    if plan.cluster == KUBERNETES and plan.argv:  # no setting has the options for the pods
        has_seed = any(word.partition("=")[0] == "--seed" for word in plan.argv)
        return shlex.join(plan.argv if has_seed else [*plan.argv, "--seed", str(plan.seed)])
    words, names = ["harness", "run"], changed_settings(plan)
    if plan.demo:
        words = ["harness", "demo", plan.demo.partition("/")[0]]
        names = [name for name in names if name in ("cluster", "nodes_file", "lab")]
    if not plan.schedule:  # on a fresh cluster, any keys will do
        names = [name for name in names if name != "round"]
    if plan.situation:  # which names them
        names = [name for name in names if name != "faults"]
    for name in names:
        value, write = getattr(plan, name), SETTINGS[name].write
        if isinstance(value, bool):
            words.append(flag(name) if value else flag(name).replace("--", "--no-", 1))
        elif name == "nodes" and plan.bin:
            words += [flag(name), ",".join(value)]
        elif SETTINGS[name].repeated:
            words += [word for item in value for word in (flag(name), item)]
        else:
            words += [flag(name), write(value)]
    return shlex.join([*words, "--seed", str(plan.seed)])


def _check_expected(model: str) -> None:
    try:
        if model:
            demand_model(model)
    except ValueError as error:
        raise PlanError(f"--expect: {error}") from None


def _check_nodes(nodes: tuple[str, ...]) -> None:
    demand(1 <= len(nodes) <= NODES_MAX, "--nodes", f"{len(nodes)} nodes", f"1 to {NODES_MAX} nodes")
    for name in nodes:
        allowed = "names of letters, digits, dots, hyphens and underscores, at most 63 long"
        demand(bool(_NODE.fullmatch(name)), "--nodes", repr(name), allowed)
    _check_unique("--nodes", nodes, "each name once")


def _check_faults(faults: tuple[str, ...]) -> None:
    for spec in faults:
        allowed = "NAME or NAME:CHOICE, separated by commas, or none"
        demand(bool(_FAULT.fullmatch(spec)), "--faults", repr(spec), allowed)
    _check_unique("--faults", faults, "each fault once, or with different choices")


def _check_unique(option: str, names: Sequence[str], allowed: str) -> None:
    twice = next((name for place, name in enumerate(names) if name in names[:place]), None)
    demand(twice is None, option, f"{twice!r} twice", allowed)
