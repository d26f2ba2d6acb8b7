"""The options of `harness drill`. They are apart from the command, so that its help needs no cluster."""

from __future__ import annotations

import argparse
from dataclasses import replace
from typing import Final

from stormcellar.harness.commands import kubernetes_options, run_options
from stormcellar.harness.commands.drills.incidents import INCIDENTS, parse_incidents
from stormcellar.harness.commands.exit_codes import CODES
from stormcellar.harness.commands.output import add_report_flags
from stormcellar.harness.core.plan import plan as plans
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.core.plan.settings import flag

EXAMPLES: Final = """examples:
  harness drill                                the bundled store, in the simulator
  harness drill --system etcd                  a real database; as root, all incidents
  harness drill --system mydb:MyDb             your own, described in mydb.py
  harness drill --system patroni --incidents crash,switchover --junit out.xml
  harness drill --nodes-file hosts --units patroni,etcd --url postgresql://app@lb/shop
                                               the cluster that you already have
  harness drill --context staging --namespace shop --pods app=db --url env:DB_URL
                                               the same on Kubernetes
  harness compare runs/drill/EARLIER latest    what a change has done to each row

"""
GROUPS: Final = {
    "what to test": "system set workload level expect cluster nodes replication seed",
    "clients": "concurrency rate op_timeout_s behaviours value_size preload_keys clients",
    "checks": "recovery_limit_s failover_limit_s outage_limit_s min_ok "
    "allow_errors forbid_errors accept analysis_limit_s",
    "containers": run_options.GROUPS["containers"],
    "hosts": run_options.GROUPS["hosts"],
}
"""The settings of `harness run` that a drill takes."""
DEFAULTS: Final = {
    "workload": "set, which counts lost writes",
    "cluster": "sim for the store; else netns as root, or local",
    "rate": "the system's, but at most 50 on real nodes",
    "op_timeout_s": "the system's, but at least 5s",
}
"""For `--help`, where they differ from those of `harness run`."""
DECIDED: Final = ("faults", "situation", "time_limit_s", "fault_interval_s")
"""The incidents decide these settings, so they are refused with the reason."""


def add_to(parser: argparse.ArgumentParser) -> None:
    parser.usage = "%(prog)s [options]"
    parser.description = (
        "Play the typical incidents one after the other, at the vendor's timeouts, and\n"
        "show what each one cost. The history and an HTML report are written to runs/."
    )
    listed = "".join([f"  {incident.name:<18}{incident.about}\n" for incident in INCIDENTS])
    parser.epilog = f"incidents, and what happens to the leader:\n{listed}\n{EXAMPLES}{CODES}"
    parser.add_argument(
        "--incidents",
        type=parse_incidents,
        default=(),
        metavar="NAMES",
        help="play only these, in this order, separated by commas (default: all that can be played)",
    )
    existing = parser.add_argument_group("a cluster that already runs")
    add_url_flag(existing)
    existing.add_argument(
        "--confirm",
        metavar="HOSTS",
        help="agree to outages and possible loss of data on these hosts, instead of typing their names",
    )
    existing.add_argument(
        "--dry-run", action="store_true", help="only check the hosts and the URL, and print what would happen"
    )
    kubernetes_options.add_to(parser)
    for heading, names in GROUPS.items():
        group = parser.add_argument_group(heading)
        for name in names.split():
            setting = plans.SETTINGS[name]
            setting = replace(setting, default=DEFAULTS.get(name, setting.default))
            setting.add_to(group, name, getattr(Plan(), name), run_options.CHOICES.get(name))
    for name in DECIDED:
        parser.add_argument(flag(name), dest=name, default=argparse.SUPPRESS, help=argparse.SUPPRESS)
    output = parser.add_argument_group("output")
    output.add_argument("--quiet", action="store_true", help="print only the report, without progress")
    add_report_flags(output)


def add_url_flag(parser: argparse._ActionsContainer) -> None:
    parser.add_argument(
        "--url",
        help="the application's URL of PostgreSQL, MySQL, Redis, MongoDB or etcd, or env:VARIABLE; the "
        "password may also be in STORMCELLAR_SECRET; see docs/how-to/existing-cluster.md",
    )


def given_settings(args: argparse.Namespace) -> dict[str, object]:
    """The settings of the command line, by the field of `Plan`. Raises `PlanError`."""
    given = {name: value for name, value in vars(args).items() if name in plans.SETTINGS}
    for name in DECIDED:
        if name in given:
            raise PlanError(
                f"{flag(name)} is not for a drill, whose incidents decide the faults and how long they last; "
                "choose among them with --incidents, or use harness run"
            )
    for name in given.keys() & {"profile", "share", "accept"}:
        given[name] = tuple(given[name])
    if "set" in given:
        given["set"] = plans.last_of_each(given["set"])
    return given
