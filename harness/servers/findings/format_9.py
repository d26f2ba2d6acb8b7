"""Gives typed failures to the results that the releases up to 0.6.0 have stored."""

from __future__ import annotations

from msgspec.structs import replace

from stormcellar.checkers.dumps.namespaces import Severity
from stormcellar.checkers.verdict import Cause
from stormcellar.harness.servers.findings.stored_result import StoredResult
from stormcellar.harness.servers.model.crash_points import as_faults
from stormcellar.harness.servers.model.failure import Place, failures_in, severity_of


def with_failures(result: StoredResult) -> StoredResult:
    """Their sentences are not taken apart, so reports show them whole."""
    if result.failures or not result.trial.is_failure:
        return result
    main, *others = failures_in(result.trial)
    severity = main.severity
    if result.script is not None:
        severity = Severity(result.severity)
    elif result.strikes:  # the name ends with the kind of its failpoint
        kinds = tuple([kind.partition(" after ")[0] for kind in main.cause.kinds])
        severity = severity_of(Cause(main.cause.checker, kinds))
    place = Place(result.trigger, as_faults(result.strikes))
    return replace(result, failures=(replace(main, severity=severity, place=place), *others))
