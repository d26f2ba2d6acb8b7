"""The means by which release 0.6.0 has grouped failed namespaces without any experiment."""

from __future__ import annotations

import re
from typing import Final

from stormcellar.checkers.dumps.namespaces import Severity
from stormcellar.checkers.dumps.records import Script

WAVES_MAX: Final = 4
OF_DATA: Final = (Severity.LOST, Severity.RESURRECTED, Severity.MISSING_AT_REPLICA)


def words_of(script: Script) -> frozenset[str]:
    return frozenset(re.findall(r"\b[A-Za-z_]{2,30}\b", " ".join(script.commands)))
