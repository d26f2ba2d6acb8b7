"""Stormcellar finds consistency, crash and recovery bugs in distributed systems.

The names in `__all__` are the public interface (docs/reference/api.md). Each is imported when it is first
used, because simulated processes import this package before they replace the standard library. pytest may
find it imported already, so it does not rewrite its assertions: PYTEST_DONT_REWRITE
"""

from stormcellar import old_names

old_names.install()

TYPE_CHECKING = False  # `typing` takes milliseconds to import
if TYPE_CHECKING:
    from stormcellar.checkers.dumps.comparison import MayDiffer
    from stormcellar.checkers.history import Op
    from stormcellar.checkers.models import ILLEGAL, Model
    from stormcellar.checkers.verdict import Status, Verdict
    from stormcellar.errors import Failed, InvalidInput
    from stormcellar.harness.api.result import Result
    from stormcellar.harness.api.run import run
    from stormcellar.harness.core.generators import numbered
    from stormcellar.harness.core.interfaces.calls import Answer, Call, Refused
    from stormcellar.harness.core.interfaces.commands import Namespace, Unsupported
    from stormcellar.harness.core.interfaces.workload import Workload
    from stormcellar.harness.definitions.database.behaviours import Behaviour
    from stormcellar.harness.definitions.database.clients import Client
    from stormcellar.harness.definitions.database.database import Database
    from stormcellar.harness.definitions.database.large_values import LargeValues
    from stormcellar.harness.definitions.database.node import Node
    from stormcellar.harness.definitions.database.node_control import NodeControl
    from stormcellar.harness.definitions.database.own_faults import fault
    from stormcellar.harness.definitions.database.templates import Templates
    from stormcellar.harness.definitions.fakes.description import Fake, FakeSmtp, RunningFake
    from stormcellar.harness.definitions.fakes.messages import Email, HttpRequest
    from stormcellar.harness.definitions.journey.declaration import journey
    from stormcellar.harness.definitions.scenario.declarations import (
        Scenario,
        eventually,
        invariant,
        operation,
        set_up,
        set_up_client,
    )
    from stormcellar.harness.definitions.scenario.history import History, Operation
    from stormcellar.harness.definitions.service.description import Service
    from stormcellar.harness.definitions.service.mysql import MySQL
    from stormcellar.harness.definitions.service.servers import Postgres, Redis
    from stormcellar.harness.definitions.service.sqlite import SQLite
    from stormcellar.harness.one_run.analysis.check import check
    from stormcellar.marks import always, sometimes

__all__ = [
    "ILLEGAL",
    "Answer",
    "Behaviour",
    "Call",
    "Client",
    "Database",
    "Email",
    "Failed",
    "Fake",
    "FakeSmtp",
    "History",
    "HttpRequest",
    "InvalidInput",
    "LargeValues",
    "MayDiffer",
    "Model",
    "MySQL",
    "Namespace",
    "Node",
    "NodeControl",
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
    "Templates",
    "Unsupported",
    "Verdict",
    "Workload",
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
    "Answer": "harness.core.interfaces.calls",
    "Behaviour": "harness.definitions.database.behaviours",
    "Call": "harness.core.interfaces.calls",
    "LargeValues": "harness.definitions.database.large_values",
    "Client": "harness.definitions.database.clients",
    "Database": "harness.definitions.database.database",
    "Email": "harness.definitions.fakes.messages",
    "Failed": "errors",
    "Fake": "harness.definitions.fakes.description",
    "FakeSmtp": "harness.definitions.fakes.description",
    "HttpRequest": "harness.definitions.fakes.messages",
    "RunningFake": "harness.definitions.fakes.description",
    "History": "harness.definitions.scenario.history",
    "ILLEGAL": "checkers.models",
    "InvalidInput": "errors",
    "MayDiffer": "checkers.dumps.comparison",
    "Namespace": "harness.core.interfaces.commands",
    "Templates": "harness.definitions.database.templates",
    "Unsupported": "harness.core.interfaces.commands",
    "Model": "checkers.models",
    "Node": "harness.definitions.database.node",
    "NodeControl": "harness.definitions.database.node_control",
    "Op": "checkers.history",
    "Operation": "harness.definitions.scenario.history",
    "Refused": "harness.core.interfaces.calls",
    "Result": "harness.api.result",
    "Scenario": "harness.definitions.scenario.declarations",
    "Service": "harness.definitions.service.description",
    "MySQL": "harness.definitions.service.mysql",
    "SQLite": "harness.definitions.service.sqlite",
    "Postgres": "harness.definitions.service.servers",
    "Redis": "harness.definitions.service.servers",
    "Status": "checkers.verdict",
    "Verdict": "checkers.verdict",
    "Workload": "harness.core.interfaces.workload",
    "always": "marks",
    "check": "harness.one_run.analysis.check",
    "eventually": "harness.definitions.scenario.declarations",
    "fault": "harness.definitions.database.own_faults",
    "invariant": "harness.definitions.scenario.declarations",
    "journey": "harness.definitions.journey.declaration",
    "numbered": "harness.core.generators",
    "operation": "harness.definitions.scenario.declarations",
    "run": "harness.api.run",
    "set_up": "harness.definitions.scenario.declarations",
    "set_up_client": "harness.definitions.scenario.declarations",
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
