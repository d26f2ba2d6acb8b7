"""`harness heal`: undoes the faults that a killed run left on hosts or containers, or removes its pods."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from pathlib import Path

from stormcellar import interrupt
from stormcellar.escape import one_line, print_error
from stormcellar.harness.cluster.hosts.heal import heal
from stormcellar.harness.commands.exit_codes import EXIT_FAILED
from stormcellar.harness.core.plan.settings import PlanError
from stormcellar.harness.hosts.netns import lab
from stormcellar.harness.hosts.netns.layout import DEFAULT_NAME
from stormcellar.harness.hosts.ssh.host import Host
from stormcellar.harness.hosts.ssh.hosts_file import read_hosts


def add_to(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Stop the fault agent on each host and undo every fault in its undo log. Nothing else on the hosts "
        "changes. A run does this at its end, and hosts do it themselves after they have lost contact with "
        "the harness (--heal-after). Containers are started again and get their network back; projects that "
        "a run started are removed. On Kubernetes, faults end by themselves, and this removes our own pods "
        "for that namespace, even those of a run that is still going."
    )
    where = parser.add_mutually_exclusive_group()
    where.add_argument(
        "--lab",
        default=DEFAULT_NAME,
        metavar="NAME",
        help="heal the hosts of this lab (default: %(default)s)",
    )
    where.add_argument("--nodes-file", type=Path, metavar="FILE", help="heal the hosts in this file")
    where.add_argument(
        "--compose", type=Path, metavar="FILE", help="heal the containers of this Compose file"
    )
    where.add_argument("--context", metavar="NAME", help="remove our pods from this context of kubectl")
    parser.add_argument("--namespace", metavar="NAME", help="with --context: the namespace of the database")
    parser.add_argument(
        "--set-aside",
        action="store_true",
        help="rename an undo log with unreadable lines after all other faults are undone, so that the host "
        "can be used again; the faults of the unreadable lines remain",
    )


def run(args: argparse.Namespace, words: Sequence[str]) -> int:
    if args.context is not None or args.namespace is not None:
        return _remove_pods(args)
    if args.compose is not None:
        from stormcellar.harness.cluster.containers import recovery  # few need it

        undone = interrupt.run(recovery.heal, args.compose)
        print(one_line("; ".join(undone) or "nothing was left"))
        return 0
    reports = interrupt.run(heal, _hosts(args), args.set_aside)
    for report in reports:
        if report.clean:
            print(one_line(report.sentence))
        else:
            print_error("harness", report.sentence)
    return 0 if all(report.clean for report in reports) else EXIT_FAILED


def _remove_pods(args: argparse.Namespace) -> int:
    from stormcellar.harness.cluster.kubernetes import own_pods, target  # few need them

    kubectl = target.read_target({"context": args.context, "namespace": args.namespace}).kubectl
    if args.set_aside:
        raise PlanError("--set-aside is for the undo logs of hosts; leave it out with --context")
    removed = interrupt.run(own_pods.remove_leftovers, kubectl)
    print(one_line(f"removed {', '.join(removed)}" if removed else "nothing was left"))
    return 0


def _hosts(args: argparse.Namespace) -> tuple[Host, ...]:
    """Raises `LabError` or `HostsFileError`."""
    return lab.find(args.lab).hosts if args.nodes_file is None else read_hosts(args.nodes_file)
