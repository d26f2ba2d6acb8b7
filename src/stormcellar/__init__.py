"""Stormcellar finds consistency, crash and recovery bugs in distributed systems.

The names in `__all__` are the public interface (docs/reference/api.md). Each is imported when it is first
used, because simulated processes import this package before they replace the standard library. pytest may
find it imported already, so it does not rewrite its assertions: PYTEST_DONT_REWRITE
"""

from stormcellar import old_names

old_names.install()

TYPE_CHECKING = False  # `typing` takes milliseconds to import
if TYPE_CHECKING:
    from stormcellar.checkers.history import Op
    from stormcellar.checkers.models import ILLEGAL, Model
    from stormcellar.checkers.verdict import Status, Verdict
    from stormcellar.errors import Failed, InvalidInput
    from stormcellar.harness.analysis.check import check
    from stormcellar.harness.api.result import Result
    from stormcellar.harness.api.run import run
    from stormcellar.harness.generators import numbered
    from stormcellar.harness.interfaces.calls import Answer, Refused
    from stormcellar.harness.journey.declaration import journey
    from stormcellar.harness.scenario.declarations import (
        Scenario,
        eventually,
        invariant,
        operation,
        set_up,
        set_up_client,
    )
    from stormcellar.harness.scenario.history import History, Operation
    from stormcellar.harness.service.description import Service
    from stormcellar.harness.service.mysql import MySQL
    from stormcellar.harness.service.servers import Postgres, Redis
    from stormcellar.harness.service.sqlite import SQLite
    from stormcellar.harness.systems.clients import Client
    from stormcellar.harness.systems.database import Database
    from stormcellar.harness.systems.fakes.description import Fake, FakeSmtp, RunningFake
    from stormcellar.harness.systems.fakes.messages import Email, HttpRequest
    from stormcellar.harness.systems.node import Node
    from stormcellar.harness.systems.own_faults import fault
    from stormcellar.marks import always, sometimes

__all__ = [
    "ILLEGAL",
    "Answer",
    "Client",
    "Database",
    "Email",
    "Failed",
    "Fake",
    "FakeSmtp",
    "History",
    "HttpRequest",
    "InvalidInput",
    "Model",
    "MySQL",
    "Node",
    "Op",
    "Operation",
    "Postgres",
    "Redis",
    "Refused",
    "Result",
    "RunningFake",
    "SQLite",
    "Scenario",
    "Service",
    "Status",
    "Verdict",
    "always",
    "check",
    "eventually",
    "fault",
    "invariant",
    "journey",
    "numbered",
    "operation",
    "run",
    "set_up",
    "set_up_client",
    "sometimes",
]

_HOMES = {
    "Answer": "harness.interfaces.calls",
    "Client": "harness.systems.clients",
    "Database": "harness.systems.database",
    "Email": "harness.systems.fakes.messages",
    "Failed": "errors",
    "Fake": "harness.systems.fakes.description",
    "FakeSmtp": "harness.systems.fakes.description",
    "HttpRequest": "harness.systems.fakes.messages",
    "RunningFake": "harness.systems.fakes.description",
    "History": "harness.scenario.history",
    "ILLEGAL": "checkers.models",
    "InvalidInput": "errors",
    "Model": "checkers.models",
    "Node": "harness.systems.node",
    "Op": "checkers.history",
    "Operation": "harness.scenario.history",
    "Refused": "harness.interfaces.calls",
    "Result": "harness.api.result",
    "Scenario": "harness.scenario.declarations",
    "Service": "harness.service.description",
    "MySQL": "harness.service.mysql",
    "SQLite": "harness.service.sqlite",
    "Postgres": "harness.service.servers",
    "Redis": "harness.service.servers",
    "Status": "checkers.verdict",
    "Verdict": "checkers.verdict",
    "always": "marks",
    "check": "harness.analysis.check",
    "eventually": "harness.scenario.declarations",
    "fault": "harness.systems.own_faults",
    "invariant": "harness.scenario.declarations",
    "journey": "harness.journey.declaration",
    "numbered": "harness.generators",
    "operation": "harness.scenario.declarations",
    "run": "harness.api.run",
    "set_up": "harness.scenario.declarations",
    "set_up_client": "harness.scenario.declarations",
    "sometimes": "marks",
}

if not TYPE_CHECKING:  # so that type checkers report a name that does not exist

    def __getattr__(name: str) -> object:
        if name not in _HOMES:
            raise AttributeError(f"module 'stormcellar' has no attribute {name!r}")
        from importlib import import_module

        return getattr(import_module(f"stormcellar.{_HOMES[name]}"), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
