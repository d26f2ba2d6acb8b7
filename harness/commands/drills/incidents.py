"""The fixed list of incidents, each of which becomes an ordinary situation for a given system."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from stormcellar.harness.core.interfaces.moves import ROLES
from stormcellar.harness.core.plan.settings import PlanError
from stormcellar.harness.core.records.drill import SWITCHOVER

FLAPS: Final = 5
SLOW_DISK_MS: Final = 500
"""The delay of each sync. A write may need several, so with a longer one, too few would succeed to show the
slowdown. For the same reason, this fault is held twice as long as others."""
CLOCK_JUMP_MS: Final = 5000
LEADER: Final = ROLES[0]
API_SERVER: Final = (443, 6443)
"""The usual ports of Kubernetes itself, which often takes the place of a description's coordinator."""


class Proxy(NamedTuple):
    """A proxy in the URL that runs on one of the hosts. It `has_unit` if its unit is among the `--units`, so
    that our faults reach it."""

    host: str
    has_unit: bool


class Subject(NamedTuple):
    """What the incidents have to know about the system. `manager` is the program that starts its server,
    and `switchover` the name of the fault with which its leader hands over. If it `has_units`, systemd runs
    it on the user's own hosts, and if it `has_pods`, Kubernetes does. If it `is_running_project`, its
    containers are the user's own."""

    names_leader: bool
    has_failover: bool
    manager: str = ""
    coordinator_ports: tuple[int, ...] = ()
    switchover: str = ""
    has_units: bool = False
    is_url: bool = False
    proxies: tuple[Proxy, ...] = ()
    has_pods: bool = False
    is_running_project: bool = False

    @property
    def target(self) -> str:
        return LEADER if self.names_leader else "one"


class CannotPlay(Exception):
    """Its message says why this system cannot have an incident, and what would change that."""


class Incident(NamedTuple):
    """`situation` returns the text for `--situation`, or raises `CannotPlay`. Other drills do not even list
    an incident that `needs_pods`. One that can do lasting `harm` is only played if the user names it."""

    name: str
    about: str
    situation: Callable[[Subject], str]
    nodes_min: int = 1
    needs_pods: bool = False
    harm: str = ""


def _at_target(template: str) -> Callable[[Subject], str]:
    return lambda subject: template.format(subject.target)


def _on_our_machines(template: str) -> Callable[[Subject], str]:
    def situation(subject: Subject) -> str:
        if subject.has_units or subject.has_pods:
            raise CannotPlay("a drill leaves the clocks and disks of your hosts alone")
        if subject.is_running_project:
            raise CannotPlay("a drill leaves the clocks and disks of your running project alone")
        return template.format(subject.target)

    return situation


def _planned_restart(subject: Subject) -> str:
    return f"{'pod:delete' if subject.has_pods else 'restart:graceful'}@{subject.target} briefly"


def _silent_host(subject: Subject) -> str:
    for proxy in subject.proxies:
        if not proxy.has_unit:
            raise CannotPlay(f"the proxy on {proxy.host} would keep working; add its unit to --units")
    return f"clients:{subject.target}; partition:isolate@same; wait progress; wait requests"


def _unreachable(subject: Subject) -> str:
    if subject.proxies:
        raise CannotPlay(
            f"the proxy on {subject.proxies[0].host} would still reach the leader, as the other hosts do"
        )
    return f"clients:{subject.target}"


def _hung_server(subject: Subject) -> str:
    if subject.has_units or subject.has_pods:
        return f"program:pause=server@{subject.target}"
    if subject.manager:
        return f"program:pause-children={subject.manager}@{subject.target}"
    return f"pause:{subject.target}"


def _flapping(subject: Subject) -> str:
    """Each cut lasts about three seconds, and the link then works for half as long."""
    cuts = [f"partition:isolate@{target}" for target in (subject.target, *["same"] * (FLAPS - 1))]
    flaps = [f"{cut}; wait moment; wait moment; heal partition; wait moment" for cut in cuts]
    return "; ".join([*flaps, "wait progress"])


def _lost_coordinator(subject: Subject) -> str:
    if not subject.coordinator_ports and subject.is_url and subject.has_pods:
        raise CannotPlay("if the API server holds the lease, pass --set coordinator_ports=443+6443")
    if not subject.coordinator_ports and subject.is_url:
        raise CannotPlay("if the hosts run a coordinator, name its ports, as in --set coordinator_ports=2181")
    if not subject.coordinator_ports:
        raise CannotPlay("the description names no coordinator; if there is one, set coordinator_ports")
    ports = [*subject.coordinator_ports, *(API_SERVER if subject.has_pods and not subject.is_url else ())]
    return f"partition:ports={'+'.join(map(str, ports))}@{subject.target}"


def _second_failure(subject: Subject) -> str:
    if not subject.has_failover:
        raise CannotPlay("the system has no failover, so there is no successor")
    if not subject.names_leader:
        raise CannotPlay("the description does not name the leader; define primaries")
    if subject.has_units or subject.has_pods:  # they would restart a killed leader before anybody took over
        return f"pause:{LEADER}; kill:{LEADER}"
    return f"kill:{LEADER}; kill:{LEADER}"


def _switchover(subject: Subject) -> str:
    if subject.is_url:
        raise CannotPlay("an application's URL cannot make the leader hand over")
    if not subject.switchover:
        raise CannotPlay("the description names no switchover; if there is one, set switchover_fault")
    return f"{subject.switchover}:{subject.target}"


INCIDENTS: Final = (
    Incident(
        "isolation",
        "It is cut off from its peers, and keeps its clients.",
        _at_target("partition:isolate@{}"),
        nodes_min=2,
    ),
    Incident(
        "silent-host",
        "Nothing reaches it any more.",
        _silent_host,
        nodes_min=2,
    ),
    Incident(
        "crash", "It is killed, and restarted at once if its policy allows.", _at_target("kill:{} briefly")
    ),
    Incident("planned-restart", "It is stopped gracefully, and started again.", _planned_restart),
    Incident(
        "eviction", "Its pod is evicted, as by a drain.", _at_target("pod:evict@{} briefly"), needs_pods=True
    ),
    Incident(
        "forced-deletion",
        "Its pod is deleted by force, but only if you name this incident.",
        _at_target("pod:force@{} briefly"),
        needs_pods=True,
        harm="the new pod may start while the old one still writes to the same volume, which can corrupt it",
    ),
    Incident("rollout", "All pods are restarted in turn.", _at_target("pod:rollout"), needs_pods=True),
    Incident("hung-server", "Its server freezes, while any manager keeps running.", _hung_server),
    Incident("unreachable", "Only the clients lose it.", _unreachable),
    Incident("one-link", "It loses one peer.", _at_target("partition:bridge@{}"), nodes_min=3),
    Incident(
        "flapping", f"It is cut off {FLAPS} times, for about three seconds each.", _flapping, nodes_min=2
    ),
    Incident(
        "lost-coordinator", "It loses etcd, or whatever holds its lease.", _lost_coordinator, nodes_min=2
    ),
    Incident(
        "second-failure",
        "It fails, and its successor is killed right after taking over.",
        _second_failure,
        nodes_min=2,
    ),
    Incident(SWITCHOVER, "It hands over to another node.", _switchover, nodes_min=2),
    Incident(
        "slow-disk",
        f"Each of its syncs takes {SLOW_DISK_MS} ms longer.",
        _on_our_machines(f"disk:slow={SLOW_DISK_MS}@{{}}; wait progress; wait progress; wait requests"),
    ),
    Incident(
        "wrong-clock",
        f"Its clock jumps {CLOCK_JUMP_MS / 1000:g} seconds ahead.",
        _on_our_machines(f"clock:{{}}=+{CLOCK_JUMP_MS}"),
    ),
    Incident("full-disk", "Its disk fills up.", _on_our_machines("disk:full@{}")),
)
"""Each sentence is about the leader. The silent host loses its clients first, or it would acknowledge writes
between the two faults that it cannot replicate. The full disk is last, because a cluster is least likely to
become whole after it."""
NAMES: Final = tuple([incident.name for incident in INCIDENTS])


def parse_incidents(text: str) -> tuple[Incident, ...]:
    """`--incidents`: names with commas between, in the order in which they are played."""
    by_name, names = dict(zip(NAMES, INCIDENTS, strict=True)), text.split(",")
    for position, name in enumerate(names):
        if name not in by_name:
            raise PlanError(f"--incidents has {name!r}; allowed: {', '.join(NAMES)}")
        if name in names[:position]:
            raise PlanError(f"--incidents has {name} twice; name each incident once")
    return tuple([by_name[name] for name in names])
