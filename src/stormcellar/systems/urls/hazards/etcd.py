"""The hazards of etcd. If a member exceeds its quota, the cluster refuses writes until somebody acts."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from stormcellar.systems.urls.hazards.hazard import Disruption, Hazard, caused_by, in_mib

WRITE_BYTES: Final = 400
"""The space for one key, and for the record of its deletion."""
_QUOTA: Final = re.compile(r"^etcd_server_quota_backend_bytes (\S+)$", re.MULTILINE)


def find(status: Mapping[str, Any], metrics: Callable[[], str], writes: int) -> Iterator[Hazard]:
    """Before release 3.6, only the `metrics` have the quota. A negative one means that there is none."""
    quota_bytes = float(status.get("dbSizeQuota", 0))
    if not quota_bytes and (found := _QUOTA.search(metrics())):
        quota_bytes = float(found[1])
    needed_bytes = writes * WRITE_BYTES
    if not quota_bytes:
        problem = "the member does not show its quota, which the run's keys might exceed"
        yield Hazard(caused_by(Disruption.WRITE), problem, "let /metrics through at its port for clients")
    elif 0 < quota_bytes < int(status["dbSize"]) + needed_bytes:
        problem = "the run's keys could exceed the quota, after which etcd refuses all writes"
        remedy = (
            f"free {in_mib(needed_bytes)} by compacting and defragmenting, or raise --quota-backend-bytes"
        )
        yield Hazard(caused_by(Disruption.WRITE), problem, remedy)
