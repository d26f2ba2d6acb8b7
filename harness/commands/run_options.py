"""The options of `harness run`. They are apart from the command, so that its help needs no cluster."""

from __future__ import annotations

import argparse
from typing import Final

from stormcellar.harness.commands import kubernetes_options, maelstrom_options
from stormcellar.harness.commands.exit_codes import CODES
from stormcellar.harness.commands.output import add_report_flags
from stormcellar.harness.core.plan import plan as plans
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.plan.plan_file import read_plan_file

EXAMPLES: Final = """examples:
  harness run                                  five simulated nodes, four faults
  harness run --seed 7                         a run that you can repeat exactly
  harness run --level one --faults partition   find stale reads: exits with 1
  harness run --cluster local --time-limit 30s real processes, sockets and disks
  harness run --cluster netns --time-limit 2m  network namespaces (needs root)
  harness run --cluster vagrant                virtual machines (needs root)
  harness run --cluster ssh --nodes-file hosts any hosts with SSH and sudo
  harness run --compose compose.yaml --nodes db-1,db-2,db-3 --system etcd
  harness run --system etcd                    a real database
  harness run --system registers:Registers     your own, described in registers.py
  harness run --faults partition:one-way,kill:majority --fault-interval 5s
  harness run --situation 'kill:other during pause:one'
  harness run --faults packets:loss=0.3@n1,clock:one=+5000
  harness run --nodes 3 --concurrency 30 --rate 1000 --faults none
  harness run --cluster local --junit out.xml  write a report for CI
  harness run --traces                         record what every node did
  harness run --plan nightly.toml --seed 7     read the options from a file
  harness run --plan runs/latest               repeat the last run

TIME is a number of seconds, or a duration such as 500ms, 30s, 2m or 1h30m.

In the simulator, the seed determines the whole history. On other clusters it
determines the operations and the faults, but not how the nodes interleave.

Press Ctrl-C to undo all faults, stop the nodes, and check the history so far.
Press it again to quit at once.

"""
USAGE: Final = "%(prog)s [options] [-- ARGUMENT ...]"
GROUPS: Final = {
    "what to test": "system set workload level expect cluster nodes replication time_limit_s seed",
    "long runs": "round_time_s one_history",
    "faults": "faults situation fault_interval_s fixed_timing max_skew_s repair world",
    "clients": "concurrency rate op_timeout_s behaviours value_size preload_keys clients schedule round",
    "checks": "recovery_limit_s failover_limit_s outage_limit_s "
    "min_ok allow_errors forbid_errors analysis_limit_s "
    "stop_on_violation traces",
    "containers": "compose services profile project share skip_override",
    "hosts": "nodes_file lab units heal_after_s",
    "Maelstrom programs": "bin quiet_time_s availability",
}
"""The headings of `--help` with their settings, the most common first."""
WORKLOADS: Final = (
    "register kv set set-full counter queue cart sessions monotonic unique-ids list-append rw-register "
    "bank lock stream stream-txn revisions expiry watch stale-reads dumps incr read-model backup lin-kv "
    "broadcast g-set g-counter pn-counter echo kafka txn-list-append txn-rw-register"
)
CLUSTERS: Final = "sim local netns vagrant ssh containers systemd kubernetes maelstrom"
"""The names in the catalog, whose import takes most of a second. A test keeps them up to date."""


class _OrOwn(list[str]):
    """The names of workloads, which also allow MODULE:CLASS."""

    def __contains__(self, name: object) -> bool:
        return ":" in str(name) or super().__contains__(name)


CHOICES: Final = {"workload": _OrOwn(WORKLOADS.split()), "cluster": CLUSTERS.split()}


def add_to(parser: argparse.ArgumentParser) -> None:
    parser.usage = USAGE
    parser.description = (
        "Run clients against a cluster while injecting faults, then check the recorded\n"
        "history. The history, the logs and an HTML report are written to runs/."
    )
    parser.epilog = EXAMPLES + CODES
    add_settings(parser)
    kubernetes_options.add_url_flag(kubernetes_options.add_to(parser))
    output = parser.add_argument_group("output")
    output.add_argument("--quiet", action="store_true", help="print only the report, without progress")
    add_report_flags(output)
    output.add_argument(
        "--check-determinism",
        action="store_true",
        help="repeat a simulated run in another process, and compare the two histories",
    )


def add_settings(parser: argparse.ArgumentParser) -> None:
    """Adds the options that `given_settings` reads."""
    parser.add_argument(
        "--plan",
        type=read_plan_file,
        metavar="FILE",
        help="read options from a TOML file or a recorded run; the command line overrides them",
    )
    places: dict[str, argparse._ActionsContainer] = {}
    for heading, names in GROUPS.items():
        places |= dict.fromkeys(names.split(), parser.add_argument_group(heading))
    places |= {name: parser for name in plans.SETTINGS if name not in places}
    for name, place in places.items():
        plans.SETTINGS[name].add_to(place, name, getattr(Plan(), name), CHOICES.get(name))
    maelstrom_options.add_to(places["bin"])
    places["bin"].add_argument(
        "arguments", nargs="*", metavar="ARGUMENT", help="the arguments of that program"
    )
