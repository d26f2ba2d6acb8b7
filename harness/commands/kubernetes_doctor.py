"""`harness doctor` for Kubernetes: checks the rights, and then all that a drill checks at its start."""

from __future__ import annotations

import argparse
from collections.abc import Mapping, Sequence

from stormcellar import interrupt
from stormcellar.harness.cluster.doctor.examine import CheckRow
from stormcellar.harness.cluster.kubernetes import rights
from stormcellar.harness.cluster.kubernetes.kubectl import Kubectl
from stormcellar.harness.cluster.kubernetes.own_pods import HELPER_NAMESPACE
from stormcellar.harness.cluster.kubernetes.rights import Rule
from stormcellar.harness.cluster.kubernetes.target import admitted, read_target
from stormcellar.harness.commands import kubernetes_options
from stormcellar.harness.commands.drills.examination import examine_existing
from stormcellar.harness.commands.drills.url_option import read_url, with_url
from stormcellar.harness.core.interfaces.cluster import ClusterError, listed
from stormcellar.harness.core.plan.plan import PlanError, last_of_each, parse_set
from stormcellar.harness.core.plan.plan_file import read_settings
from stormcellar.harness.core.plan.settings import flag
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.kubernetes import with_pods
from stormcellar.harness.one_run.assembly.plan_defaults import complete


def examine_kubernetes(args: argparse.Namespace) -> tuple[list[CheckRow], str]:
    """Returns the results, and the smallest roles in YAML. Raises `PlanError`."""
    for name in ("faults", "install", "nodes_file", "lab", "units", "compose"):
        if getattr(args, name):
            raise PlanError(f"{flag(name)} is not for Kubernetes; leave it out")
    target = read_target(kubernetes_options.given_options(args))
    needed: dict[str, Sequence[Rule]] = {target.namespace: rights.OF_DATABASE}
    if target.helper_image:
        needed.setdefault(HELPER_NAMESPACE, rights.OF_HELPERS)
    roles = "\n".join([rights.role(namespace, rules) for namespace, rules in needed.items()])
    rows: list[CheckRow] = []
    try:
        rows += interrupt.run(_examine_rights, target.kubectl, needed)
        if all(row.state != "missing" for row in rows):
            rows += _examine_pods(args)
    except ClusterError as error:
        rows.append(CheckRow(target.context, "kubectl", "missing", str(error)))
    return rows, roles


async def _examine_rights(kubectl: Kubectl, needed: Mapping[str, Sequence[Rule]]) -> list[CheckRow]:
    rows = []
    for namespace, rules in needed.items():
        required = [rule for rule in rules if not rule.is_optional]
        check = "rights" if namespace == kubectl.namespace else "rights for helpers"
        if lacking := await rights.lacking_rights(kubectl.within(namespace), required):
            remedy = "ask your administrator to grant you the role above"
            rows.append(CheckRow(namespace, check, "missing", f"you may not {listed(lacking)}", remedy))
        else:
            rows.append(CheckRow(namespace, check, "ok", "You have all that every run needs"))
    return rows


def _examine_pods(args: argparse.Namespace) -> list[CheckRow]:
    texts = {name: getattr(args, name) for name in ("system", "nodes", "clients")}
    given = read_settings("the options", {name: text for name, text in texts.items() if text is not None})
    given["set"] = last_of_each([each for text in args.set or () for each in parse_set(text)])
    with (
        with_pods(given, kubernetes_options.given_options(args)) as placed,
        with_url(placed, read_url(args)) as settings,
    ):
        plan = complete({**settings, "faults": ()}, ())
        plan.validate()
        refusals = admitted().refusals.items()
        rows = [CheckRow(args.namespace, f"pod:{kind}", "not needed", why) for kind, why in refusals]
        return rows + examine_existing(catalog.cluster_for(plan), plan).rows
