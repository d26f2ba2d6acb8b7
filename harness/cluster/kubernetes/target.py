"""The user's options that say which pods to test, and how to reach them.

They are no part of a plan. A cluster can only be made inside the block of `admitting`, so nothing that we
store can make another command disrupt somebody's pods.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final

from stormcellar.harness.cluster.kubernetes.kubectl import Kubectl
from stormcellar.harness.cluster.kubernetes.pods import Pod
from stormcellar.harness.core.interfaces.cluster import POD_FAULTS, ROLLOUT
from stormcellar.harness.core.plan.settings import PlanError, demand, flag

_LABEL: Final = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")
"""The name of a namespace or of a Service."""


@dataclass(frozen=True)
class Target:
    """`pods` is a label selector. `commands` has the user's own words for some kinds of the fault `pod`."""

    context: str
    namespace: str
    pods: str = ""
    service: str = ""
    helper_image: str = ""
    relay_image: str = ""
    commands: Mapping[str, Sequence[str]] = field(default_factory=dict)

    @cached_property
    def kubectl(self) -> Kubectl:
        return Kubectl(self.context, self.namespace)

    def command(self, kind: str, pod: str = "") -> list[str]:
        """The user's command, with its placeholders filled in."""
        values = {"{context}": self.context, "{namespace}": self.namespace, "{pod}": pod}
        pattern = "|".join(map(re.escape, values))
        return [re.sub(pattern, lambda found: values[found[0]], word) for word in self.commands[kind]]


def read_target(options: Mapping[str, Any]) -> Target:
    """`options` are by the names of their flags, as in `helper_image`. Raises `PlanError`."""
    for name in ("context", "namespace"):
        if not options.get(name):
            raise PlanError(
                f"{flag(name)} is missing; the context and the namespace have no defaults, and no stored "
                "plan supplies them, so that faults only strike where you say"
            )
    texts = {name: value for name, value in options.items() if name != "pod_command"}
    for name, value in texts.items():
        demand(isinstance(value, str) and bool(value.strip()), flag(name), repr(value), "a text")
        if name in ("namespace", "service"):
            allowed = "a name of lowercase letters, digits and hyphens"
            demand(bool(_LABEL.fullmatch(value)), flag(name), repr(value), allowed)
    commands: dict[str, Sequence[str]] = {}
    for kind, words in map(_parse_command, options.get("pod_command", ())):
        if kind in commands:
            raise PlanError(f"--pod-command has two commands for {kind}; leave out one")
        commands[kind] = words
    return Target(**texts, commands=commands)


def _parse_command(text: str) -> tuple[str, list[str]]:
    kind, _, line = text.partition("=")
    demand(kind in POD_FAULTS, "--pod-command", repr(text), f"KIND=COMMAND, for {', '.join(POD_FAULTS)}")
    try:
        words = shlex.split(line)
    except ValueError as error:
        raise PlanError(f"--pod-command for {kind} cannot be split into words: {error}") from None
    for placeholder in ("{context}", "{namespace}", "{pod}"):
        is_needed = placeholder != "{pod}" or kind != ROLLOUT
        if is_needed and placeholder not in line:
            raise PlanError(
                f"--pod-command for {kind} lacks {placeholder}, so it might strike something else; add it"
            )
        if not is_needed and placeholder in line:
            raise PlanError("--pod-command for rollout runs once for all pods, so leave out {pod}")
    return kind, words


@dataclass(frozen=True)
class Site:
    """A target with the pods that it had when the command began. `refusals` has the reason for each kind of
    the fault `pod` that cannot work there."""

    target: Target
    pods: Sequence[Pod]
    refusals: Mapping[str, str]

    @property
    def names(self) -> tuple[str, ...]:
        return tuple([pod.name for pod in self.pods])


_admitted: list[Site] = []


@contextmanager
def admitting(site: Site) -> Iterator[None]:
    _admitted.append(site)
    try:
        yield
    finally:
        _admitted.pop()


def admitted() -> Site:
    """Raises `PlanError`."""
    if not _admitted:
        raise PlanError(
            "--cluster kubernetes is only for a drill or a single run to which you pass the context and the "
            "namespace; no stored run supplies them, and a search would need a fresh cluster for each run"
        )
    return _admitted[-1]
