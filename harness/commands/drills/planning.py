"""Makes the plan of a drill: chooses the cluster and the timeouts, and finds out what can be played.

An incident is playable if an ordinary run with its situation can be assembled, so this module has no list of
what each cluster can do.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import mkdtemp
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from stormcellar.harness.commands.drills.incidents import (
    INCIDENTS,
    LEADER,
    CannotPlay,
    Incident,
    Proxy,
    Subject,
)
from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.interfaces.situation import LINK
from stormcellar.harness.core.plan import plan as plans
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.core.plan.plan_file import read_settings
from stormcellar.harness.core.records.drill import Drill, Playable, Unplayable
from stormcellar.harness.core.runner.signals import StopRequest
from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.definitions.database.running_database import program_names
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.run_plan import prepare
from stormcellar.harness.servers.scheduling.capabilities import choose_cluster, survey, why_no_namespaces
from stormcellar.systems.urls.database import UrlDatabase
from stormcellar.systems.urls.hazards.disruptions import Management, disruptions_of_situation
from stormcellar.systems.urls.hazards.hazard import Hazard, first_harm

COUNTING_WORKLOAD: Final = "set"
"""It overwrites nothing, so each lost write shows."""
RATE_MAX: Final = 50.0
"""A drill is long, and everything is read back after each incident. This rate still times an outage to a few
hundredths of a second."""
OP_TIMEOUT_MIN_S: Final = 5.0
"""Clients that give up sooner would turn a slow disk into an outage."""
PLAYED_ONCE_S: Final = 0.001
"""A chain is always played to its end, and only repeated until the time limit."""
SURVEYED: Final = ("netns", "ssh", "containers")
"""The clusters that only know after a start which faults they can inject. Our virtual machines have all."""


class PlannedDrill(NamedTuple):
    plan: Plan
    drill: Drill


class Circumstances(NamedTuple):
    """What the examination of a running cluster has found that rules incidents out."""

    proxies: Sequence[Proxy] = ()
    management: Management = Management(may_kill=True, may_hand_over=True)
    hazards: Sequence[Hazard] = ()
    servers: int = 0
    """The number of nodes that have the database."""


UNEXAMINED: Final = Circumstances()


def plan_drill(
    given: Mapping[str, Any],
    asked: Sequence[Incident],
    argv: tuple[str, ...],
    on_survey: Callable[[], None] = lambda: None,
    may_survey: bool = True,
    circumstances: Circumstances = UNEXAMINED,
) -> PlannedDrill:
    """`given` has the user's settings by the field of `Plan`. Unless some incidents are `asked` for, the
    drill has all that can be played. On hosts and in containers, the system is started once, to see
    what their kernels and tools allow, and `on_survey` is called before that. Such a start needs the user's
    consent if others use the servers, so the caller says whether it `may_survey`.

    Raises `PlanError` if an incident that was asked for cannot be played, or if none can."""
    settings = _with_defaults(given)
    usual = complete({**settings, "faults": ()}, argv)
    settings["seed"] = usual.seed
    subject = _subject_of(usual)._replace(proxies=tuple(circumstances.proxies))
    listed = asked or [incident for incident in INCIDENTS if subject.has_pods or not incident.needs_pods]
    outcomes = [_try(incident, subject, usual, settings, bool(asked)) for incident in listed]
    outcomes = [_unless_harmful(outcome, circumstances) for outcome in outcomes]
    if may_survey and usual.cluster in SURVEYED:
        outcomes = _surveyed(outcomes, usual, on_survey)
    playable = tuple([each for each in outcomes if isinstance(each, Playable)])
    left_out = tuple([each for each in outcomes if isinstance(each, Unplayable)])
    if not playable and not asked:
        raise PlanError(f"no incident can be played; {left_out[0].name} cannot, because {left_out[0].reason}")
    if left_out and asked:
        raise PlanError(f"--incidents has {left_out[0].name}, which cannot be played: {left_out[0].reason}")
    plan = _plan_of(LINK.join([each.situation for each in playable]), settings, argv)
    command = _command(plan, given)
    return PlannedDrill(plan, Drill(playable, left_out, subject.names_leader, command))


def _plan_of(situation: str, settings: Mapping[str, Any], argv: tuple[str, ...] = ()) -> Plan:
    return complete({**settings, "situation": situation, "time_limit_s": PLAYED_ONCE_S}, argv)


def _with_defaults(given: Mapping[str, Any]) -> dict[str, Any]:
    """Adds the settings in which a drill differs from other runs, unless the user has given them."""
    settings = {**given, "cluster": choose_cluster(given, prefers_sim=False)}
    usual = complete({**settings, "faults": ()}, ())
    if "quorums" in usual.offers or catalog.can_play(COUNTING_WORKLOAD, usual.operations):
        settings.setdefault("workload", COUNTING_WORKLOAD)
    if usual.cluster not in plans.SIMULATED:
        settings.setdefault("rate", min(usual.rate, RATE_MAX))
    timeouts = lookup.search_timeouts(NAMES_ONLY.create_system(usual.system, usual.set), "vendor_timeouts")
    of_clients = timeouts.pop(lookup.OP_TIMEOUT, max(usual.op_timeout_s, OP_TIMEOUT_MIN_S))
    settings = read_settings("vendor_timeouts", {lookup.OP_TIMEOUT: of_clients}) | settings
    if timeouts and catalog.kind_of(usual).owns_nodes:  # other servers keep their own configuration
        vendors = [lookup.as_setting(name, value) for name, value in timeouts.items()]
        settings["set"] = plans.last_of_each([*vendors, *usual.set])
    return settings


def _subject_of(usual: Plan) -> Subject:
    """Raises `PlanError` for whatever is wrong with the options or the description, even without faults."""
    cluster = prepare(usual).cluster
    system = NAMES_ONLY.create_system(usual.system, usual.set)
    managers = lookup.managers_of(system, lambda: program_names(system, usual.nodes))
    return Subject(
        LEADER in getattr(cluster, "role_names", ()),
        usual.has_failover,
        managers[0] if managers else "",
        lookup.coordinator_ports_of(system),
        lookup.switchover_of(system, usual.own_faults),
        has_units=bool(usual.units),
        has_pods=usual.cluster == plans.KUBERNETES,
        is_running_project=usual.project == "running",
        is_url=isinstance(system, UrlDatabase),
    )


def _try(
    incident: Incident, subject: Subject, usual: Plan, settings: Mapping[str, Any], is_asked_for: bool
) -> Playable | Unplayable:
    if len(usual.nodes) < incident.nodes_min:
        return Unplayable(incident.name, f"it needs at least {incident.nodes_min} nodes; raise --nodes")
    if incident.harm and not is_asked_for:
        return Unplayable(incident.name, f"{incident.harm}; name it in --incidents to play it anyway")
    try:
        situation = incident.situation(subject)
        _check(_plan_of(situation, settings), subject, is_asked_for)
    except (CannotPlay, PlanError) as error:
        return Unplayable(incident.name, str(error).removeprefix("--situation: "))
    return Playable(incident.name, incident.about, situation)


def _unless_harmful(outcome: Playable | Unplayable, circumstances: Circumstances) -> Playable | Unplayable:
    """Even an incident that the user has asked for must not harm their data."""
    if isinstance(outcome, Playable):
        disruptions = disruptions_of_situation(
            plans.program_of(outcome.situation), circumstances.management, circumstances.servers
        )
        if hazard := first_harm(circumstances.hazards, disruptions):
            return Unplayable(outcome.name, str(hazard))
    return outcome


def _check(plan: Plan, subject: Subject, is_asked_for: bool) -> None:
    """Raises `CannotPlay` or `PlanError` unless this plan of a single incident can be run."""
    displaced = catalog.displaced(plan.own_faults)
    for spec in plan.fault_specs:
        if spec.name in displaced and spec.name != subject.switchover:
            method = displaced[spec.name].method
            raise CannotPlay(f"your own fault {method} uses a name of the fault {spec.name}; rename it")
    if plan.unpromised and not is_asked_for:
        raise CannotPlay(
            f"the description does not promise to survive {' or '.join(plan.unpromised)} with these "
            "settings; name the incident in --incidents to play it anyway"
        )
    try:
        catalog.assemble(plan)
    except PlanError:
        if (
            plan.cluster in ("netns", plans.KUBERNETES)
            or plan.units
            or not _can_assemble(replace(plan, cluster="netns"))
        ):
            raise
        lacking = why_no_namespaces()
        remedy = f"--cluster netns can, but is not available: {lacking}" if lacking else "use --cluster netns"
        raise CannotPlay(f"the cluster {plan.cluster} lacks the necessary faults; {remedy}") from None


def _can_assemble(plan: Plan) -> bool:
    try:
        catalog.assemble(plan)
    except PlanError:
        return False
    return True


def _surveyed(
    outcomes: Sequence[Playable | Unplayable], usual: Plan, on_survey: Callable[[], None]
) -> list[Playable | Unplayable]:
    """Leaves out the incidents whose needs the hosts do not meet. Raises `Failed` if the system does not
    start at all."""
    faults_of = {
        each: plans.program_of(each.situation).faults for each in outcomes if isinstance(each, Playable)
    }
    faults = [*dict.fromkeys(fault for own in faults_of.values() for fault in own)]
    if not catalog.host_needs(map(FaultSpec.parse, faults)):
        return list(outcomes)
    on_survey()
    private = Path(mkdtemp(prefix="stormcellar-"))
    try:
        with StopRequest(abandons=True):
            lacking = survey(usual, faults, NAMES_ONLY, private / "set-up")
    finally:
        with suppress(OSError):  # it still has the logs of a failed start
            private.rmdir()
    surveyed = list[Playable | Unplayable]()
    for outcome in outcomes:
        own = faults_of[outcome] if isinstance(outcome, Playable) else ()
        reasons = [lacking[fault] for fault in own if fault in lacking]
        surveyed.append(Unplayable(outcome.name, reasons[0]) if reasons else outcome)
    return surveyed


def _command(plan: Plan, given: Mapping[str, Any]) -> str:
    """The user's command, with the cluster and the seed that were chosen for it."""
    words = list(plans.without_secrets(plan).argv)
    if "cluster" not in given:
        words += ["--cluster", plan.cluster]
    if "seed" not in given:
        words += ["--seed", str(plan.seed)]
    return shlex.join(words)
