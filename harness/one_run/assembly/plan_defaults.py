"""Completes the options that a user gives to a plan, with the defaults of the system and of the cluster."""

from __future__ import annotations

import secrets
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.interfaces.moves import Program
from stormcellar.harness.core.plan import plan as plans
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.core.plan.plan_file import read_settings
from stormcellar.harness.core.plan.settings import flag
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.definitions.database.running_database import name_of
from stormcellar.harness.definitions.journey.accepted import read_accepted
from stormcellar.harness.definitions.journey.declaration import Journey
from stormcellar.harness.definitions.service.command_line import CommandLine
from stormcellar.harness.definitions.service.description import Service
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.defined_workload import describe_workload
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY, Definition, is_own_client
from stormcellar.harness.one_run.assembly.node_numbering import maelstrom_nodes
from stormcellar.harness.one_run.assembly.own_workload import workload_class
from stormcellar.harness.one_run.assembly.survival import unpromised

SHORT_RUN: Final[Mapping[str, Any]] = {"faults": ("kill", "pause"), "time_limit_s": 10.0}
LIGHT_LOAD: Final[Mapping[str, Any]] = {"rate": 100.0, "concurrency": 5}
"""The defaults of a run that a program defines, which suit a test of a service. A system's own defaults
replace the load, but not the faults and the duration."""
OF_SERVICES: Final[Mapping[str, Any]] = {"op_timeout_s": 10.0, "max_skew_s": 0.5}
"""The defaults for a user's service. Our timeout is longer than the 5 s of httpx and redis-py, so that the
client's own comes first. Its clocks are as wrong as those of a badly synchronized host, which a lock with a
TTL of some seconds survives."""
OF_JOURNEYS: Final[Mapping[str, Any]] = {
    "faults": (),
    "op_timeout_s": 3600.0,
    "recovery_limit_s": 0.0,
    "concurrency": 2,
}
"""A journey's requests have a timeout of their own, and its comparison may take much longer."""
NOT_FOR_JOURNEYS: Final = (
    *(
        "situation",
        "faults",
        "time_limit_s",
        "min_operations",
        "rate",
        "concurrency",
        "op_timeout_s",
        "fault_interval_s",
        "fixed_timing",
    ),
    *("max_skew_s", "repair", "recovery_limit_s", "min_ok", "stop_on_violation"),
)
OF_JUDGEMENT: Final = (
    *("accept", "allow_errors", "forbid_errors", "expect"),
    *("recovery_limit_s", "failover_limit_s", "outage_limit_s"),
)
"""The settings that say what counts as a violation."""
FAULT_INTERVAL_MAX_S: Final = 3.33
RESTING_CLIENTS: Final = 4
"""For filling and dumping the namespaces of a single node. No request waits for a peer there, so further
clients would only compete for the processor."""
BATCH_RATE: Final = 50.0
"""The rate of the workload `dumps`, each of whose operations has many commands."""
FULL_RATE: Final = 5000.0
"""The rate of the situation `contention`, which is more than the clients of a real server can send."""


def complete(given: Mapping[str, Any], argv: tuple[str, ...], definition: Definition = NAMES_ONLY) -> Plan:
    """`given`: values by the field of `Plan`. The seed is random if it is not given. Raises `PlanError`."""
    given = spelled_out(given, definition)
    if given.get("compose"):
        given = _with_services(given)
    if given.get("units"):
        given = {"cluster": "systemd", **given}
    system = definition.create_system(given.get("system", Plan().system), given.get("set", ()))
    facts, own = _system(system, given, definition)
    usual: dict[str, Any] = {}
    if definition.given:
        given, facts = _with_objects(given, facts, definition)
        own = {name: value for name, value in own.items() if name not in SHORT_RUN}
        usual = {**SHORT_RUN, **LIGHT_LOAD}
        third_s = round(given.get("time_limit_s", usual["time_limit_s"]) / 3, 2)
        usual["fault_interval_s"] = max(0.01, min(third_s, FAULT_INTERVAL_MAX_S))
    if isinstance(definition.workload, Journey):
        given, own = _of_journey(definition.workload, given), {**own, **OF_JOURNEYS}
    if facts.get("has_failover") and "fault_interval_s" in given and not given.get("situation"):
        given = {"fixed_timing": True, **given}
    options = Plan(**{**usual, **own, **given})
    if options.cluster == "local" and "cluster" not in given and not definition.given:
        # The cluster is not recorded as a default, so that the command to repeat the run names it.
        in_description = plans.default_faults("netns", len(options.nodes), own.get("faults", ()))
        asked = given.get("faults", _not_skipped(in_description, definition))
        cluster = cluster_on_this_machine(replace(options, faults=asked, own_faults=facts["own_faults"]))
        given, options = {**given, "cluster": cluster}, replace(options, cluster=cluster)
    if options.cluster == own.get("cluster") == "local" and _could_lead_to_netns(options, own):
        given = {**given, "cluster": own.pop("cluster")}
    if place := catalog.CLUSTERS.get(options.cluster):
        own |= read_settings(f"the options of {options.cluster}", place.run)
        options = Plan(**{**own, **given})
    nodes = options.nodes if "nodes" in given else _default_nodes(options, own.get("nodes"))
    if isinstance(own.get("concurrency"), plans.PerNode):
        own["concurrency"] *= len(nodes)
    declared = [each.name for each in facts["own_faults"] if not each.only_if_asked]
    displaced = catalog.displaced(facts["own_faults"])
    defaults = usual.get("faults", plans.DEFAULT_FAULTS)
    kept = [fault for fault in defaults if FaultSpec.parse(fault).name not in displaced]
    if "faults" not in own and (declared or len(kept) < len(defaults)):
        own["faults"] = (*kept, *declared)
    if "faults" in own:
        possible = plans.default_faults(options.cluster, len(nodes), own["faults"])
        names = {each.name for each in facts["own_faults"]}
        own["faults"] = tuple(
            [fault for fault in own["faults"] if fault in possible or FaultSpec.parse(fault).name in names]
        )
    plan = replace(
        plans.defaults_for(options.cluster, nodes),
        **{"seed": secrets.randbelow(1 << 32), **usual, **own, **given, "nodes": nodes},
        **facts,
        defaults={name: plans.SETTINGS[name].write(value) for name, value in own.items()},
        argv=argv,
        versions=plans.versions(),
    )
    if "faults" not in given:
        plan = replace(plan, faults=_not_skipped(plan.faults, definition))
    if plan.compose and plan.project == "auto" and (plan.namespaces or catalog.unconfined_methods(plan)):
        plan = replace(plan, project="private")  # these must never reach the user's own data
    if catalog.is_described_database(system) and system.traits.rules is None:
        plan = replace(plan, unpromised=unpromised(system, plan))
    return plan


def described_today(plan: Plan, definition: Definition = NAMES_ONLY) -> Plan:
    """A recorded plan with the same operations and faults, but with the promises that its system makes now.
    The settings `OF_JUDGEMENT` follow the description, too, unless the user has given them. Raises
    `PlanError`."""
    given = {name: getattr(plan, name) for name in plans.SETTINGS}
    if not (
        plan.has_failover or plan.situation
    ):  # an earlier release has recorded it, whose faults never waited
        del given["fixed_timing"]
    for name in OF_JUDGEMENT:
        write = plans.SETTINGS[name].write
        if write(given[name]) == plan.defaults.get(name, write(getattr(Plan(), name))):
            del given[name]
    today = replace(complete(given, plan.argv, definition), prepared_for=plan.prepared_for)
    catalog.assemble(today, definition)
    return today


def spelled_out(given: Mapping[str, Any], definition: Definition = NAMES_ONLY) -> dict[str, Any]:
    """The same settings as plain values, which a search can store: with the names of Maelstrom's nodes, and
    with the total for a number of clients such as `2n`, which fixes the nodes, too. Raises `PlanError`."""
    plain = dict(given)
    if given.get("situation"):
        plain = _of_situation(plans.program_of(given["situation"])) | plain
    if given.get("bin"):
        plain["nodes"] = maelstrom_nodes(given)
    elif "nodes" in given:
        plain["nodes"] = tuple(given["nodes"])
    if isinstance(each := given.get("concurrency"), plans.PerNode):
        del plain["concurrency"]
        if "nodes" not in plain:
            plain["nodes"] = complete(plain, (), definition).nodes
        plain["concurrency"] = each * len(plain["nodes"])
    return plain


def _of_situation(program: Program) -> dict[str, Any]:
    """The settings that follow from it."""
    settings: dict[str, Any] = {"faults": program.faults}
    if program.is_alone:
        settings["nodes"] = plans.node_names(1)
    if not program.unarmed.injections:
        settings["rate"] = FULL_RATE
    return settings


def cluster_on_this_machine(asked: Plan) -> str:
    """Chooses `local`, unless the plan has a lab or a fault that needs `netns`, and therefore root. The plan
    must have only the faults that the user has asked for, on the command line or in the description."""
    if asked.lab or any(spec.name == "packets" for spec in asked.fault_specs):  # relays see no packets
        return "netns"
    local = catalog.CLUSTERS["local"]
    try:
        if asked.faults:
            catalog.faults_for(asked.fault_specs, asked.nodes, local.make(asked), own=asked.own_faults)
    except PlanError:
        return "netns"
    return "local"


def notes_on_defaults(plan: Plan, given: Mapping[str, Any], definition: Definition = NAMES_ONLY) -> list[str]:
    """Names the default faults that `complete` has left out because of the cluster, and how to get them."""
    if "faults" in given or definition.given or plan.cluster not in plans.SHARING_CLOCK:
        return []
    elsewhere = complete({**given, "cluster": "netns", "nodes": plan.nodes}, (), definition)
    missing = [fault for fault in elsewhere.faults if fault not in plan.faults]
    if not missing:
        return []
    if plan.cluster == "containers":
        remedy = f"ask for the faults {','.join(elsewhere.faults)}"
    else:
        places = catalog.places_of(definition.create_system(plan.system, plan.set))
        names = {"sim": "sim", "netns": "netns (needs root)"}
        remedy = f"use the cluster {' or '.join(names[place] for place in names if place in places)}"
    subject = f"fault {missing[0]} was" if len(missing) == 1 else f"faults {' and '.join(missing)} were"
    return [
        f"the default {subject} left out, because the nodes share this machine's clock; "
        f"to test with wrong clocks, {remedy}"
    ]


def _could_lead_to_netns(options: Plan, own: Mapping[str, Any]) -> bool:
    """Whether the command that repeats this run on `local` has to name the cluster, because the description's
    faults or the plan's would otherwise choose `netns`."""
    in_description = {FaultSpec.parse(fault).name for fault in own.get("faults", ())}
    return "clock" in in_description or any(spec.name == "packets" for spec in options.fault_specs)


def _not_skipped(faults: Sequence[str], definition: Definition) -> tuple[str, ...]:
    return tuple([fault for fault in faults if FaultSpec.parse(fault).name not in definition.skip_faults])


def _of_journey(journey: Journey, given: Mapping[str, Any]) -> Mapping[str, Any]:
    """Adds the findings that its file accepts. Raises `PlanError` for the options of random runs, unless they
    come with a recorded schedule."""
    if not given.get("schedule") and (unused := [name for name in NOT_FOR_JOURNEYS if name in given]):
        raise PlanError(
            f"{flag(unused[0])} is for random runs, and a journey has none; to leave out its crashes, use "
            'skip_faults=["kill"]'
        )
    accepted = tuple(dict.fromkeys((*given.get("accept", ()), *read_accepted(journey.options.accepted))))
    return {**given, "accept": accepted} if accepted else given


def _with_services(given: Mapping[str, Any]) -> Mapping[str, Any]:
    """Splits nodes that are given as NAME=SERVICE+SERVICE. Raises `PlanError`."""
    if "nodes" not in given:
        raise PlanError(f"--compose {given['compose']} needs --nodes NAME,NAME: the services that are nodes")
    pairs = [node.partition("=") for node in given["nodes"]]
    found = {"cluster": "containers", **given, "nodes": tuple([node for node, _, _ in pairs])}
    if any(services for _, _, services in pairs):
        found["services"] = tuple([services or node for node, _, services in pairs])
    return found


def _with_objects(
    given: Mapping[str, Any], facts: Mapping[str, Any], definition: Definition
) -> tuple[dict[str, Any], dict[str, Any]]:
    """Adds what follows from a program's objects to the options and to the facts. Raises `PlanError`."""
    found = {**given, **facts, **describe_workload(definition, given, facts), "objects": definition.given}
    if (system := definition.system) is not None:
        found["system"] = (
            (system.name or system.__name__.lower()) if isinstance(system, type) else name_of(system)
        )
    options = {name: value for name, value in found.items() if name in plans.SETTINGS}
    return options, {name: value for name, value in found.items() if name not in options}


def _system(
    system: Any, given: Mapping[str, Any], definition: Definition
) -> tuple[dict[str, Any], dict[str, Any]]:
    """The facts that the plan records of the system, and the system's own defaults of settings."""
    name = given.get("system", Plan().system)
    own = read_settings(f"the options of {name}", lookup.default_options(system))
    if "nodes" in own:
        own["nodes"] = tuple(own["nodes"])
    has_clients = definition.operations is not None or is_own_client(definition.workload)
    is_service = isinstance(system, CommandLine) or (has_clients and definition.system is not None)
    facts = lookup.facts(system, given.get("cluster", own.get("cluster")) in plans.SEARCHED)
    if catalog.is_described_database(system) and not isinstance(system, Service):
        facts["has_failover"], limit_s = lookup.failover_of(system)
        if limit_s:
            own.setdefault("failover_limit_s", limit_s)
    faults = catalog.own_faults(system, _workload(given, definition))
    facts["own_faults"] = tuple([fault for fault in faults if DUMPS in facts["offers"] or not fault.at_rest])
    operations = facts.get("operations", ())
    if DUMPS in facts["offers"] and operations and not catalog.can_play(Plan().workload, operations):
        own.setdefault("workload", DUMPS)
    if DUMPS in facts["offers"] and given.get("workload", own.get("workload")) == DUMPS:
        own = {"namespaces": system.namespaces_per_round, **own, "rate": BATCH_RATE}
        settings = {**own, **given}
        if settings.get("writers") == 0 and len(settings.get("nodes", ())) == 1:
            own["concurrency"] = min(own.get("concurrency", RESTING_CLIENTS), RESTING_CLIENTS)
    return facts, {**OF_SERVICES, **own} if is_service else own


def _workload(given: Mapping[str, Any], definition: Definition) -> object:
    """The user's own workload or its class, if there is one."""
    if definition.workload is None and ":" in given.get("workload", ""):
        return workload_class(given["workload"])
    return definition.workload


def _default_nodes(plan: Plan, own: tuple[str, ...] | None) -> tuple[str, ...]:
    """On `ssh` the hosts of the file, but for the last ones that the faults need as spares. `own`: those of
    the system, which then has as many. With `--units`, all hosts are nodes."""
    if plan.units and plan.lab:
        from stormcellar.harness.hosts.netns import lab  # few runs need it

        return tuple([host.name for host in lab.find(plan.lab).hosts])
    if plan.cluster not in ("ssh", "systemd") or not plan.nodes_file:
        return plan.nodes
    from stormcellar.harness.hosts.ssh.hosts_file import read_hosts  # SSH takes a while to import

    names = tuple([host.name for host in read_hosts(Path(plan.nodes_file))])
    if plan.units:
        return names
    count = len(names) - catalog.spares(catalog.built_in_specs(plan))
    return names[: min(count, len(own or names))]
