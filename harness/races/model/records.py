"""What some tests have shown at the base of a change, in a form that needs none of its source."""

from __future__ import annotations

from msgspec import Struct, field

from stormcellar.harness.races.model.hazards import Hazard, Protection
from stormcellar.harness.races.model.operations import RequestId, Suite
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


class WriteRecord(Struct, frozen=True):
    """A place at which one `operation` writes a `table`. `hazards` has the columns of each open one. Those of
    a write-back are the ones that a rival sets, and there may be none."""

    operation: RequestId
    table: str
    hazards: dict[Hazard, frozenset[str]]
    guards: frozenset[tuple[Protection, Hazard | None]]


class SeenAtBase(Struct, frozen=True, tag=True):
    """The `places` at which the operations of the `suite` write. `migrated` is the dump of its database."""

    places: list[WriteRecord] = []
    suite: Suite = field(default_factory=Suite)
    migrated: bytes = b""
