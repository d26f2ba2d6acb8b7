"""The plan as JSON, in `plan.json` of a run directory."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import asdict

from stormcellar.harness.core.plan.plan import SERVICE, Plan, PlanError
from stormcellar.harness.core.plan.plan_file import FORMAT, check_format
from stormcellar.harness.core.records.atomic_write import write_atomically


def save(plan: Plan, path: Path) -> None:
    """Raises `ArtifactsError`."""
    write_atomically(
        path, msgspec.json.format(msgspec.json.encode({"format": FORMAT, **asdict(plan)}), indent=2) + b"\n"
    )


def load(path: Path) -> Plan:
    """The plan, not validated. Raises `PlanError`."""
    try:
        recorded = msgspec.json.decode(path.read_bytes(), type=dict[str, Any])
        check_format(path, recorded)
        recorded.pop("format", None)
        described = {} if "offers" in recorded else _offers_before(recorded)
        return msgspec.convert(recorded | described, Plan)
    except OSError as error:
        raise PlanError(f"the plan {path} cannot be read: {error.strerror or error}") from None
    except (ValueError, RecursionError) as error:
        raise PlanError(f"{path} is not a plan: {error}") from None


def has_whole_logs(path: Path) -> bool:
    """Whether this plan's run is so old that it has kept all that a running container had ever logged."""
    try:
        return bool(msgspec.json.decode(path.read_bytes(), type=dict[str, Any]).get("format", 1) < 13)
    except (OSError, ValueError):
        return False


def _offers_before(recorded: dict[str, Any]) -> dict[str, Any]:
    """The description of the system, for plans of releases that did not record what it offers."""
    system = recorded.get("system", "store")
    if recorded.get("cluster") == SERVICE:
        return {"offers": [], "system": "started by the test" if system == "store" else system}
    if system == "maelstrom":
        settings = dict(text.split("=", 1) for text in recorded.get("set", ()))
        isolation = settings.get("isolation", "strict-serializable")
        return {"offers": ["program"], "operations": ["messages of Maelstrom"], "transactions": isolation}
    if system == "store":
        return {}
    return {"offers": [] if recorded.get("promises") else ["quorums"]}
