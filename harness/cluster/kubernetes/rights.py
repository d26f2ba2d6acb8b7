"""The rights that a run needs in a namespace, and the smallest roles that grant them."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Final, NamedTuple

from stormcellar.harness.cluster.at_once import at_once
from stormcellar.harness.cluster.kubernetes.kubectl import Kubectl
from stormcellar.harness.core.interfaces.cluster import ClusterError

REVIEWS: Final = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"


class Rule(NamedTuple):
    """If it `is_optional`, a drill without it only leaves out an incident."""

    resource: str
    verbs: tuple[str, ...]
    group: str = ""
    is_optional: bool = False


OF_HELPERS: Final = (
    Rule("pods", ("get", "list", "create", "delete")),
    Rule("pods/exec", ("get", "create")),
)
OF_DATABASE: Final = (
    Rule("pods", ("get", "list", "watch", "create", "delete")),
    Rule("pods/exec", ("get", "create")),
    Rule("pods/log", ("get",)),
    Rule("namespaces", ("get",)),
    Rule("endpointslices", ("list",), "discovery.k8s.io"),
    Rule("pods/eviction", ("create",), is_optional=True),
    Rule("statefulsets", ("get", "patch"), "apps", is_optional=True),
)


async def is_allowed(kubectl: Kubectl, verb: str, group: str, resource: str) -> bool:
    """Raises `ClusterError`."""
    resource, _, subresource = resource.partition("/")
    asked = {"verb": verb, "group": group, "resource": resource, "subresource": subresource}
    review = {
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SelfSubjectAccessReview",
        "spec": {"resourceAttributes": {"namespace": kubectl.namespace, **asked}},
    }
    response = await kubectl.send("create", REVIEWS, review)
    return bool(json.loads(response)["status"]["allowed"])


async def lacking_rights(kubectl: Kubectl, rules: Sequence[Rule]) -> list[str]:
    """Each is a text such as `get pods/log`. Raises `ClusterError`."""
    asked = {
        f"{verb} {rule.resource}": (verb, rule.group, rule.resource) for rule in rules for verb in rule.verbs
    }
    answers, errors = await at_once(asked, lambda right: is_allowed(kubectl, *asked[right]), ClusterError)
    for error in errors.values():
        raise error
    return [right for right in asked if not answers[right]]


def role(namespace: str, rules: Sequence[Rule]) -> str:
    """A manifest in YAML. A role may grant the right to read its own namespace."""
    lines = ["---", "apiVersion: rbac.authorization.k8s.io/v1", "kind: Role"]
    lines += [f'metadata: {{name: stormcellar, namespace: "{namespace}"}}', "rules:"]
    for rule in rules:
        verbs = ", ".join(rule.verbs)
        lines.append(f'  - {{apiGroups: ["{rule.group}"], resources: [{rule.resource}], verbs: [{verbs}]}}')
    return "\n".join(lines)
