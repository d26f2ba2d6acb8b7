"""What the user has said about a Compose project."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from stormcellar.harness.plan import Plan, compose_paths


@dataclass(frozen=True, slots=True)
class ComposeOptions:
    """`paths` are Compose files, or one directory. The other fields are the options of `harness run` with the
    same names."""

    paths: tuple[Path, ...]
    profiles: tuple[str, ...] = ()
    project: str = "auto"
    skip_override: bool = False
    share: tuple[str, ...] = ()

    @classmethod
    def of_plan(cls, plan: Plan) -> ComposeOptions:
        return cls(compose_paths(plan.compose), plan.profile, plan.project, plan.skip_override, plan.share)
