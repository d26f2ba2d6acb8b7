"""What the faults of a simulated disk change, whichever program uses it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

STALLED: Final = 1e5
"""The slowness of a disk whose syncs outlast every stall."""


@dataclass(slots=True)
class DiskState:
    full: bool = False
    slowness: float = 1.0
    """The factor for the duration of syncs."""
    sync_ms: float = 0.5
    """The mean duration of a sync without that factor. The default is that of simulated programs."""
