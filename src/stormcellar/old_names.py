"""The names of earlier releases, which give the same objects as today's: modules, their attributes, and
keywords.

The rest of the code uses only the current names. When you move or rename something, add its old name to a
table here.

`_stormcellar_old_names.py` loads this module when any program of the environment imports `harness.plugin` or
the like, even a program that never uses stormcellar. Simulated processes import it before the standard
library is replaced. So it imports little, a module or folder of the user's always wins, and the name of a
folder alone (`import store`) is not found.
"""

from __future__ import annotations

import os
import sys
from importlib import import_module
from importlib.machinery import ModuleSpec

TYPE_CHECKING = False  # `typing` takes milliseconds to import
if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from types import CodeType, ModuleType
    from typing import Any, TypeVar

    T = TypeVar("T")

ROOT = "stormcellar."
"""The names in the tables are relative to this."""
OLD_NAMES = frozenset({"store", "harness", "nemesis", "checkers", "workloads"})
"""The folders that were once packages of their own."""
MODULES = {
    "checkers.older_functions": "compat.checkers",
    "harness.agent": "harness.hosts.agent",
    "harness.agent_bundle": "harness.cluster.agent_bundle",
    "harness.aim": "harness.search.aim",
    "harness.analysis": "harness.one_run.analysis",
    "harness.api.aimed": "harness.api.search",
    "harness.api.plugin.chaos_run": "harness.api.plugin.fixtures",
    "harness.api.plugin.client_functions": "harness.one_run.assembly.client_functions",
    "harness.api.plugin.session": "harness.definitions.database.function_session",
    "harness.assembly": "harness.one_run.assembly",
    "harness.atomic_write": "harness.core.records.atomic_write",
    "harness.bundled_store.older_settings": "compat.store_settings",
    "harness.calls": "harness.core.interfaces.calls",
    "harness.catalog": "harness.one_run.assembly.catalog",
    "harness.client_functions": "harness.one_run.assembly.client_functions",
    "harness.cluster.base": "harness.core.interfaces.cluster",
    "harness.cluster.containers.network": "harness.cluster.attached.network",
    "harness.cluster.containers.prefixed": "harness.cluster.attached.prefixed",
    "harness.cluster.containers.rules": "harness.cluster.attached.rules",
    "harness.cluster.deaths": "harness.core.runner.deaths",
    "harness.cluster.hosts.agent_bundle": "harness.cluster.agent_bundle",
    "harness.cluster.in_process": "harness.races.replay",
    "harness.cluster.latency": "harness.core.world.latency",
    "harness.cluster.local.command_line": "harness.definitions.service.command_line",
    "harness.cluster.node_config": "harness.bundled_store.node_config",
    "harness.cluster.programs": "harness.simulator.programs",
    "harness.cluster.sim": "harness.core.world",
    "harness.cluster.store_calls": "harness.bundled_store.calls",
    "harness.cluster.store_library": "harness.bundled_store.library",
    "harness.cluster.store_session": "harness.bundled_store.session",
    "harness.commands.repetition": "harness.one_run.repetition",
    "harness.commands.server_report": "harness.servers.report.search_report",
    "harness.commands.time_left": "harness.search.time_left",
    "harness.compare": "harness.one_run.report.comparison",
    "harness.core.world.cluster": "harness.bundled_store.sim.cluster",
    "harness.core.world.host": "harness.bundled_store.sim.host",
    "harness.core.world.session": "harness.bundled_store.sim.session",
    "harness.datastores": "harness.statements.datastores",
    "harness.defined_workload": "harness.one_run.assembly.defined_workload",
    "harness.definition": "harness.one_run.assembly.definition",
    "harness.definitions.database.fakes": "harness.definitions.fakes",
    "harness.definitions.database.python_programs": "harness.simulator.python_programs",
    "harness.definitions.database.store_session": "harness.bundled_store.session",
    "harness.definitions.journey.comparison": "harness.overlaps.comparison",
    "harness.definitions.journey.derivation": "harness.overlaps.derivation",
    "harness.definitions.journey.differences": "checkers.serial.model",
    "harness.definitions.journey.experiments": "harness.overlaps.experiments",
    "harness.definitions.journey.files": "harness.overlaps.files",
    "harness.definitions.journey.judge": "checkers.serial.judge",
    "harness.definitions.journey.losses": "harness.overlaps.losses",
    "harness.definitions.journey.messages": "harness.overlaps.messages",
    "harness.definitions.journey.names": "harness.overlaps.names",
    "harness.definitions.journey.notices": "harness.overlaps.notices",
    "harness.definitions.journey.recording": "harness.overlaps.recording",
    "harness.definitions.journey.rows": "checkers.serial.changes",
    "harness.definitions.journey.session": "harness.overlaps.session",
    "harness.definitions.journey.stage": "harness.overlaps.stage",
    "harness.definitions.journey.survey": "harness.overlaps.survey",
    "harness.definitions.journey.transports": "harness.overlaps.transports",
    "harness.definitions.journey.writes": "harness.overlaps.writes",
    "harness.demo": "harness.commands.demos",
    "harness.doctor": "harness.cluster.doctor",
    "harness.drivers": "harness.statements.drivers",
    "harness.fault": "harness.core.interfaces.fault",
    "harness.fault_ledger": "harness.core.interfaces.fault_ledger",
    "harness.fuzz": "harness.search.fuzz",
    "harness.generators": "harness.core.generators",
    "harness.interfaces": "harness.core.interfaces",
    "harness.janitor": "harness.core.records.janitor",
    "harness.journey": "harness.definitions.journey",
    "harness.maelstrom": "harness.simulator.maelstrom",
    "harness.majority": "harness.core.runner.majority",
    "harness.moved": "old_names",
    "harness.mutants": "harness.commands.mutants",
    "harness.netns": "harness.hosts.netns",
    "harness.one_run.analysis.fault_ledger": "harness.core.interfaces.fault_ledger",
    "harness.one_run.report.explanation.build": "harness.overlaps.diagnosis.build",
    "harness.one_run.report.explanation.causes": "harness.overlaps.diagnosis.causes",
    "harness.one_run.report.explanation.jobs": "harness.overlaps.diagnosis.jobs",
    "harness.one_run.report.explanation.lanes": "harness.overlaps.diagnosis.lanes",
    "harness.one_run.report.explanation.patterns": "harness.overlaps.diagnosis.patterns",
    "harness.one_run.report.explanation.remedies": "harness.overlaps.diagnosis.remedies",
    "harness.one_run.report.explanation.remedy_choice": "harness.overlaps.diagnosis.remedy_choice",
    "harness.one_run.report.explanation.rows": "harness.overlaps.diagnosis.rows",
    "harness.one_run.report.explanation.scene": "harness.overlaps.diagnosis.scene",
    "harness.one_run.report.explanation.source": "harness.overlaps.diagnosis.source",
    "harness.one_run.report.explanation.trail": "harness.overlaps.diagnosis.trail",
    "harness.one_run.report.explanation.value": "harness.overlaps.diagnosis.value",
    "harness.one_run.report.explanation.weights": "harness.overlaps.diagnosis.weights",
    "harness.one_run.report.explanation.wording": "harness.overlaps.diagnosis.wording",
    "harness.one_run.report.notes": "harness.one_run.analysis.notes",
    "harness.one_run.report.performance": "harness.one_run.analysis.performance",
    "harness.one_run.report.summary": "harness.one_run.analysis.summary",
    "harness.own_workload": "harness.one_run.assembly.own_workload",
    "harness.plan": "harness.core.plan.plan",
    "harness.plan_defaults": "harness.one_run.assembly.plan_defaults",
    "harness.plan_file": "harness.core.plan.plan_file",
    "harness.planning": "harness.core.plan",
    "harness.plugin": "harness.api.plugin",
    "harness.races.abandoned": "harness.races.search.abandoned",
    "harness.races.batch_process": "harness.races.search.batch_process",
    "harness.races.bench": "harness.races.setups.schedules",
    "harness.races.books": "harness.races.report.books",
    "harness.races.call_log": "harness.races.recording.call_log",
    "harness.races.call_tracer": "harness.races.recording.call_tracer",
    "harness.races.callers": "harness.races.planning.callers",
    "harness.races.causes": "harness.races.diagnosis.causes",
    "harness.races.caveats": "harness.races.diagnosis.responses",
    "harness.races.code": "harness.races.model.code",
    "harness.races.common_rows": "harness.races.setups.common_rows",
    "harness.races.coverage": "harness.races.report.coverage",
    "harness.races.derived": "harness.races.setups.derived",
    "harness.races.first_pass": "compat.race_order",
    "harness.races.flags": "harness.races.entry.flags",
    "harness.races.functions": "harness.races.diagnosis.functions",
    "harness.races.handover": "harness.races.entry.handover",
    "harness.races.kept_database": "harness.races.search.kept_database",
    "harness.races.ledger": "harness.races.guards",
    "harness.races.lending": "harness.races.model.lending",
    "harness.races.likeness": "harness.races.batch.likeness",
    "harness.races.listed": "harness.races.diagnosis.doubts",
    "harness.races.lost_writes": "harness.races.setups.lost_writes",
    "harness.races.meetings": "harness.races.setups",
    "harness.races.memory": "harness.races.search.memory",
    "harness.races.moved_bytecode": "harness.races.entry.moved_bytecode",
    "harness.races.moves": "harness.races.setups.moves",
    "harness.races.older_changes": "compat.race_changes",
    "harness.races.older_functions": "compat.race_functions",
    "harness.races.older_order": "compat.race_order",
    "harness.races.operations": "harness.races.recording.observer",
    "harness.races.options": "harness.races.model.options",
    "harness.races.output": "harness.races.report.output",
    "harness.races.pairs": "harness.races.planning.pairs",
    "harness.races.patience": "compat.race_order",
    "harness.races.phase": "harness.races.search.phase",
    "harness.races.played": "harness.races.setups.played",
    "harness.races.plugin": "harness.races.entry.plugin",
    "harness.races.private_sqlglot": "harness.races.entry.private_sqlglot",
    "harness.races.proofs": "harness.races.batch.proofs",
    "harness.races.ranking": "harness.races.batch.holds",
    "harness.races.repetition": "harness.races.report.repetition",
    "harness.races.replay.alarms": "harness.core.interleaving.alarms",
    "harness.races.replay.assignments": "harness.races.frameworks.assignments",
    "harness.races.replay.calls": "harness.races.frameworks.calls",
    "harness.races.replay.clients": "harness.races.frameworks.clients",
    "harness.races.replay.clocks": "harness.races.model.clocks",
    "harness.races.replay.databases": "harness.races.servers.databases",
    "harness.races.replay.effect_hooks": "harness.races.frameworks.effect_hooks",
    "harness.races.replay.first_run": "harness.races.recording.first_run",
    "harness.races.replay.for_django": "harness.races.frameworks.for_django",
    "harness.races.replay.for_huey": "harness.races.frameworks.for_huey",
    "harness.races.replay.for_redis": "harness.races.frameworks.for_redis",
    "harness.races.replay.for_sqlalchemy": "harness.races.frameworks.for_sqlalchemy",
    "harness.races.replay.frames": "harness.races.frameworks.frames",
    "harness.races.replay.guard": "harness.races.sandbox.guard",
    "harness.races.replay.guarded_drivers": "harness.races.sandbox.guarded_drivers",
    "harness.races.replay.hook": "harness.races.frameworks.hook",
    "harness.races.replay.messages": "harness.races.model.messages",
    "harness.races.replay.migrations": "harness.races.frameworks.migrations",
    "harness.races.replay.mock_calls": "harness.races.frameworks.mock_calls",
    "harness.races.replay.orm_hooks": "harness.races.frameworks.orm_hooks",
    "harness.races.replay.own_files": "harness.races.model.own_files",
    "harness.races.replay.pickles": "harness.races.model.pickles",
    "harness.races.replay.posts": "harness.races.frameworks.posts",
    "harness.races.replay.private_redis": "harness.races.servers.private_redis",
    "harness.races.replay.redis_hook": "harness.races.frameworks.redis_hook",
    "harness.races.replay.relay": "harness.races.servers.relay",
    "harness.races.replay.relay_log": "harness.races.servers.relay_log",
    "harness.races.replay.replays": "harness.races.setups.replays",
    "harness.races.replay.sandbox": "harness.races.sandbox.namespaces",
    "harness.races.replay.schemas": "harness.races.frameworks.schemas",
    "harness.races.replay.side_effects": "harness.races.setups.side_effects",
    "harness.races.replay.sockets": "harness.races.servers.sockets",
    "harness.races.replay.temporary_files": "harness.races.recording.temporary_files",
    "harness.races.replay.tracing": "harness.races.sandbox.tracing",
    "harness.races.replay.versions": "harness.races.frameworks.versions",
    "harness.races.replay.views": "harness.races.frameworks.views",
    "harness.races.report.suspects": "harness.races.report.unguarded",
    "harness.races.rerun": "harness.races.recording.rerun",
    "harness.races.results": "harness.races.model.results",
    "harness.races.schedules": "harness.races.setups.schedules",
    "harness.races.search_process": "harness.races.search.process",
    "harness.races.senders": "harness.races.recording.senders",
    "harness.races.sent_twice": "harness.races.diagnosis.sent_twice",
    "harness.races.servers.databases.originals": "harness.races.model.originals",
    "harness.races.setups.alarms": "harness.core.interleaving.alarms",
    "harness.races.several_databases": "harness.races.setups.several_databases",
    "harness.races.sightings": "harness.races.recording.observer",
    "harness.races.sources": "harness.races.planning.sources",
    "harness.races.stacks": "harness.races.recording.stacks",
    "harness.races.tries": "harness.races.batch.tries",
    "harness.races.undone": "harness.races.setups.undone",
    "harness.races.verdict": "harness.races.report.verdict",
    "harness.races.write_backs": "compat.race_order",
    "harness.races.writers": "harness.races.diagnosis.writers",
    "harness.recorded_plan": "harness.core.records.recorded_plan",
    "harness.records": "harness.core.records",
    "harness.repetition": "harness.one_run.repetition",
    "harness.report": "harness.one_run.report",
    "harness.run_dir": "harness.core.records.run_dir",
    "harness.run_plan": "harness.one_run.run_plan",
    "harness.runner": "harness.core.runner",
    "harness.scenario": "harness.definitions.scenario",
    "harness.script": "harness.core.interleaving",
    "harness.search.aim.cycles": "harness.overlaps.cycles",
    "harness.search.aim.queue": "harness.overlaps.queue",
    "harness.search.aim.variations": "harness.search.aim.second_faults",
    "harness.search.fuzz.mutants": "harness.commands.mutants.changes",
    "harness.search.fuzz.searches": "harness.commands.mutants.trials",
    "harness.search.fuzz.servers": "harness.servers",
    "harness.search.fuzz.survival": "harness.one_run.assembly.survival",
    "harness.search.ledger": "harness.search.kept_findings",
    "harness.search.servers": "harness.servers",
    "harness.search.shrink.older_classes": "compat.shrinkers",
    "harness.search.shrink.scripts": "compat.shrinkers",
    "harness.search.shrink.search": "compat.shrinkers",
    "harness.serve": "harness.commands.web_server",
    "harness.servers.commands": "harness.servers.strategies.commands",
    "harness.servers.coverage": "harness.servers.model.coverage",
    "harness.servers.deployments": "harness.servers.scheduling.deployments",
    "harness.servers.doubts": "harness.servers.findings.inconclusive",
    "harness.servers.earlier": "harness.servers.findings.earlier",
    "harness.servers.executors.crashes": "harness.servers.sorting.crashes",
    "harness.servers.executors.dispatch": "harness.servers.jobs.dispatch",
    "harness.servers.executors.investigation": "harness.servers.sorting.investigation",
    "harness.servers.executors.laboratory": "harness.servers.sorting.laboratory",
    "harness.servers.executors.shrinking": "harness.servers.jobs.shrinking",
    "harness.servers.executors.triage": "harness.servers.sorting.triage",
    "harness.servers.executors.unshrunk": "harness.servers.sorting.unshrunk",
    "harness.servers.gist": "harness.servers.report.headline",
    "harness.servers.grammar": "harness.servers.strategies.grammar",
    "harness.servers.handover": "harness.servers.reproducer",
    "harness.servers.isolated": "harness.servers.executors.isolated",
    "harness.servers.journal": "harness.servers.findings.journal",
    "harness.servers.older_names": "compat.server_search",
    "harness.servers.older_situations": "compat.situations",
    "harness.servers.overview": "harness.servers.report.overview",
    "harness.servers.page": "harness.servers.report.page",
    "harness.servers.planner": "harness.servers.strategies.rounds.planner",
    "harness.servers.reproducer.kept_plan": "harness.servers.reproducer.regression_test",
    "harness.servers.reproducer.repeating": "harness.servers.reproducer.replay",
    "harness.servers.reproducer.report": "harness.servers.reproducer.bug_report",
    "harness.servers.room": "harness.servers.scheduling.admission",
    "harness.servers.run": "harness.servers.executors.cluster.run",
    "harness.servers.shares": "harness.servers.scheduling.scheduler",
    "harness.servers.sharing": "harness.servers.strategies.fault_conflicts",
    "harness.servers.site": "harness.servers.scheduling.capabilities",
    "harness.servers.situations": "compat.situations",
    "harness.servers.space": "harness.search.fuzz.server_space",
    "harness.servers.steps": "harness.servers.model.steps",
    "harness.servers.strategies.commands.defects": "harness.servers.model.defects",
    "harness.servers.strategies.commands.triage": "harness.servers.sorting.triage",
    "harness.servers.strategies.sweep.agenda": "harness.servers.model.crash_points",
    "harness.servers.strategies.sweep.checks": "harness.servers.executors.single_node.checks",
    "harness.servers.strategies.sweep.client": "harness.servers.executors.single_node.client",
    "harness.servers.strategies.sweep.diary": "harness.servers.executors.single_node.format_9",
    "harness.servers.strategies.sweep.files": "harness.servers.executors.single_node.files",
    "harness.servers.strategies.sweep.job": "harness.servers.executors.single_node.session",
    "harness.servers.strategies.sweep.judge": "harness.servers.executors.single_node.judge",
    "harness.servers.strategies.sweep.life": "harness.servers.executors.single_node.life",
    "harness.servers.strategies.sweep.words": "harness.servers.strategies.sweep.report",
    "harness.servers.strikes": "harness.servers.strategies.rounds.guide",
    "harness.servers.summary": "harness.servers.report.summary",
    "harness.servers.sweep": "harness.servers.strategies.sweep",
    "harness.service": "harness.definitions.service",
    "harness.settings": "harness.core.plan.settings",
    "harness.shrink": "harness.search.shrink",
    "harness.simulated": "harness.simulator.inside",
    "harness.simulator.machine": "harness.cluster.c_libraries",
    "harness.simulator.world": "harness.core.world",
    "harness.ssh": "harness.hosts.ssh",
    "harness.stacks": "harness.statements.call_stacks",
    "harness.state": "harness.statements.datastores",
    "harness.statements.datastores.postgres_client": "harness.statements.datastores.postgres.client",
    "harness.statements.datastores.saved": "harness.statements.datastores.base",
    "harness.statements.datastores.sql_accesses": "harness.statements.sql.accesses",
    "harness.statements.datastores.sql_comments": "harness.statements.sql.comments",
    "harness.statements.datastores.sql_statement": "harness.statements.sql.statement",
    "harness.statements.datastores.sql_text": "harness.statements.sql.text",
    "harness.statements.drivers.hook": "harness.races.frameworks.hook",
    "harness.statements.passwords": "passwords",
    "harness.statements.traces.accesses": "harness.statements.accesses",
    "harness.statements.traces.footprints": "harness.statements.footprints",
    "harness.statements.traces.helpers": "harness.statements.helpers",
    "harness.statements.traces.http_wire": "harness.statements.http_wire",
    "harness.statements.traces.other_wire": "harness.statements.other_wire",
    "harness.statements.traces.passwords": "passwords",
    "harness.statements.traces.postgres_values": "harness.statements.datastores.postgres.values",
    "harness.statements.traces.postgres_wire": "harness.statements.datastores.postgres.wire",
    "harness.statements.traces.recording": "harness.statements.recording",
    "harness.statements.traces.redis_accesses": "harness.statements.datastores.redis.accesses",
    "harness.statements.traces.redis_wire": "harness.statements.datastores.redis.wire",
    "harness.statements.traces.sql_accesses": "harness.statements.sql.accesses",
    "harness.statements.traces.sql_text": "harness.statements.sql.text",
    "harness.statements.traces.steps": "harness.statements.step",
    "harness.statements.traces.wire": "harness.statements.wire",
    "harness.steps": "harness.statements",
    "harness.suites": "harness.races",
    "harness.systems": "harness.definitions.database",
    "harness.traces": "harness.statements.traces",
    "harness.trial": "harness.one_run.trial",
    "harness.user_class": "harness.core.plan.user_class",
    "harness.workload": "harness.core.interfaces.workload",
    "store.core.data.levels": "levels",
    "store.die_with_parent": "die_with_parent",
    "store.interrupt": "interrupt",
    "systems.store_space": "harness.bundled_store.space",
}
"""The new name of each module or package that has moved, by its old name. If the package around a module has
moved as well, the key has that package's new name, which is what `from package import module` looks for."""
ATTRIBUTES = {
    "checkers.carts": {"Step": "checkers.carts:CartOperation"},
    "checkers.formats": {"Recording": "checkers.formats:LoadedHistory"},
    "checkers.history": {"History": "checkers.history:PairedHistory", "Operation": "checkers.history:OpPair"},
    "checkers.linear.draw.orders": {"Step": "checkers.linear.draw.orders:LinearizedCall"},
    "checkers.linear.fast_paths.decision": {"Finding": "checkers.linear.fast_paths.decision:Impossibility"},
    "checkers.linear.search": {"Search": "checkers.linear.search:MemoizedSearch"},
    "checkers.models.revisions": {"Request": "checkers.models.revisions:EtcdRequest"},
    "checkers.operations": {"values_of": "compat.checkers"},
    "checkers.serial.changes": {
        "READS": "checkers.serial.facts",
        "Contents": "harness.overlaps.stage",
    },
    "checkers.serial.findings": {"Finding": "checkers.serial.findings:SerialAnomaly"},
    "checkers.serial.judge": {
        "Finding": "checkers.serial.findings:SerialAnomaly",
        "LINES_MAX": "checkers.serial.findings",
        "NEXT_SECOND_S": "harness.overlaps.experiments",
        "SESSIONS": "checkers.serial.excuses",
    },
    "checkers.serial.model": {"describe": "checkers.serial.findings"},
    "checkers.serial.renaming": {"MANY": "checkers.serial.shortlist"},
    "checkers.stats": dict.fromkeys(
        (
            *("DECLINED_PREFIX", "EXCEPTION_PREFIX", "GARBLED_PREFIX", "NO_VALUE_PREFIX", "REFUSAL_PREFIX"),
            *("RAISE_OP_TIMEOUT", "SET_TIMEOUT"),
        ),
        "checkers.op_errors",
    ),
    "checkers.transactions.anomaly": {"Findings": "checkers.transactions.anomaly:InferredAnomalies"},
    "checkers.transactions.probe": {"Finding": "checkers.transactions.probe:AnomalyWitness"},
    "harness.cluster.hosts.disks": {"SURVIVORS": "harness.cluster.hosts.disk_faults"},
    "harness.commands.run": dict.fromkeys(("EXAMPLES", "GROUPS", "USAGE"), "harness.commands.run_options"),
    "harness.one_run.assembly.catalog": {"Place": "compat.clusters"},
    "harness.one_run.analysis.analyze": {"save": "harness.one_run.report.save"},
    "harness.one_run.analysis.failovers": {
        "NAME": "harness.one_run.analysis.time_limits:FAILOVER",
        "judge": "harness.one_run.analysis.time_limits:judge_failovers",
    },
    "harness.one_run.report.html.parts": {"failovers": "harness.one_run.report.html.parts:incidents"},
    "harness.bundled_store.calls": {"as_caller": "harness.core.interfaces.store_rules"},
    "harness.bundled_store.space": {"USUAL": "compat.store_settings"},
    "harness.cluster.containers.cluster": dict.fromkeys(
        ("SERVE_LIMIT_S", "SETTLE_LIMIT_S", "STABLE_S"), "harness.cluster.attached.cluster"
    ),
    "harness.cluster.containers.engine": {"COMPOSE": "harness.cluster.containers.compose"},
    "harness.cluster.containers.nodes": {
        "PANIC_LINES": "harness.cluster.systemd.manager",
        "SERVE_LIMIT_S": "harness.cluster.attached.cluster",
        "WATCH_S": "harness.cluster.attached.nodes",
    },
    "harness.cluster.containers.project": {
        "of_file": "harness.cluster.containers.running_project",
        "running_project": "harness.cluster.containers.running_project",
    },
    "harness.cluster.doctor.checks": {"Finding": "harness.cluster.doctor.checks:CheckOutcome"},
    "harness.cluster.membership": dict.fromkeys(
        (
            *("ASK_S", "CALM_S", "OWNER_LIMIT_S", "PAUSE_S", "ROLES", "SERVE_LIMIT_S"),
            *("Connect", "ask", "newest_layout", "roles_of"),
        ),
        "harness.bundled_store.operator",
    ),
    "harness.commands.compare": {"SIGNIFICANCE": "harness.one_run.report.comparison.words"},
    "harness.statements.datastores.postgres": {
        **dict.fromkeys(
            ("PostgresContents", "PostgresState"), "harness.statements.datastores.postgres.state"
        ),
        "Table": "harness.statements.datastores.postgres.rows",
    },
    "harness.statements.datastores.postgres.wire": dict.fromkeys(
        ("BOOL", "NUMBERS"), "harness.statements.datastores.postgres.values"
    ),
    "harness.statements.datastores.redis": dict.fromkeys(
        ("RedisContents", "RedisState", "TIMEOUT_S", "Value"), "harness.statements.datastores.redis.state"
    ),
    "harness.races.servers.databases.sqlite": {"WAITING_S": "compat.race_functions"},
    "harness.races.batch.base": {"base_ledger": "compat.race_changes"},
    "harness.races.guards.changes": {"Change": "compat.race_changes"},
    "harness.races.guards.comparison": {"Comparison": "compat.race_changes"},
    "harness.races.model.records": dict.fromkeys(("BaseLedger", "PlaceRecord"), "compat.race_changes"),
    "harness.races.guards.places": {
        "WriteLedger": "harness.races.guards.places:WritePlaces",
        "ledger_of": "harness.races.guards.places:classify_places",
    },
    "harness.races.search.search": {"update_ledger": "harness.races.search.search:update_kept_findings"},
    "harness.races.report.verdict": {
        "Suspects": "harness.races.report.verdict:UnguardedWrites",
        "CheckedChange": "compat.race_changes",
    },
    "harness.races.model.code": {"surroundings": "compat.race_functions"},
    "harness.races.search.kept_database": {"ABANDONED_S": "harness.races.search.kept_database:EXPIRED_S"},
    "harness.races.search.memory": {"Memory": "harness.races.search.memory:SuiteMemory"},
    "harness.races.recording.observer": {
        "ADMIN_LOG": "harness.races.model.operations",
        "Sighting": "harness.races.model.operations:Operation",
        "Sent": "harness.races.recording.observer:SentStatement",
        "sighting_of": "harness.races.recording.observer:operation_of",
    },
    "harness.races.model.options": {"Options": "harness.races.model.options:RaceOptions"},
    "harness.races.report.output": dict.fromkeys(
        ("NEVER_COMPARED", "OTHER_FATES", "RUNNER"), "harness.races.report.coverage"
    ),
    "harness.races.search.phase": {
        "Overlaps": "harness.races.search.phase:SuitePhase",
        **dict.fromkeys(
            ("REPEATED_PER_REQUEST", "REPEATED_MIN", "REPEATED_IF_FAILING"), "harness.races.model.limits"
        ),
    },
    "harness.races.setups.derived": {"setups_of_other_paths": "compat.race_order"},
    "harness.races.batch.holds": {
        "Promise": "compat.race_order",
        "promise_of": "compat.race_order",
        "Ranking": "harness.races.batch.holds:MadeTries",
    },
    "harness.races.batch.tries": {
        "FIRST_TRIES_MAX": "harness.races.model.limits:WRITES_MAX",
        **dict.fromkeys(("OTHER_PATH_TRIES_MAX", "LOOK_ALIKE_ROUND"), "compat.race_order"),
    },
    "harness.races.setups.replays": {
        "Flight": "harness.races.setups.replays:Execution",
        "HOLD_MAX_S": "harness.races.setups.schedules",
    },
    "harness.races.replay.worker": {"BACKGROUND_S": "harness.races.replay.background"},
    "harness.races.model.results": {
        **dict.fromkeys(("OF_EARLIER_FINDING", "CHANGED", "Novelty"), "compat.race_order"),
        "Found": "harness.races.model.results:Finding",
        "Searched": "harness.races.model.results:PairResult",
    },
    "harness.races.setups.schedules": {"Bench": "harness.races.setups.schedules:ScheduleRunner"},
    "harness.races.setups": {
        **dict.fromkeys(
            ("USED_UP", "NotReplayable", "Unsteady", "SoloRun", "PairSetup", "Setups", "as_compared"),
            "harness.races.setups.setups",
        ),
        "Alone": "harness.races.setups.setups:SoloRun",
        "Meeting": "harness.races.setups.setups:PairSetup",
        "Meetings": "harness.races.setups.setups:Setups",
        "moved_path": "compat.race_functions",
    },
    "harness.races.batch": {
        **dict.fromkeys(("RERUN", "LOG_LINES"), "harness.races.batch.runs_of_tests"),
        "Captures": "harness.races.batch.captures",
        **dict.fromkeys(("search", "main"), "harness.races.batch.process"),
    },
    "harness.races.planning.pairs": {
        **dict.fromkeys(("key_of", "requests_of", "requests_with_earlier"), "harness.races.model.pairs"),
        **dict.fromkeys(("COPIES_MAX", "FURTHER_MIN"), "harness.races.model.limits"),
        **dict.fromkeys(("LATE_ROUND", "distinct_pairs", "batches"), "compat.race_order"),
    },
    "harness.races.model.clocks": {"clock_of_test": "harness.races.recording.rerun"},
    "harness.races.model.messages": {"Site": "harness.races.servers.site"},
    "harness.races.frameworks.redis_hook": {
        **dict.fromkeys(("REDIS", "KEYS"), "harness.races.model.statement")
    },
    "harness.races.recording.rerun": {
        "ERROR_LENGTH_MAX": "harness.races.model.reruns",
        "Command": "harness.races.model.options",
    },
    "harness.races.search": {
        **dict.fromkeys(
            ("SetUp", "search_once", "search_suite", "update_ledger"),
            "harness.races.search.search",
        ),
        **dict.fromkeys(("RERUN_MIN_S", "RERUN_SLOWDOWN"), "harness.races.search.assignments"),
    },
    "harness.races.diagnosis.causes": {
        "Blamed": "harness.races.diagnosis.causes:diagnose",
        "Played": "harness.races.setups.played:PlayedTry",
    },
    "harness.races.diagnosis.doubts": dict.fromkeys(
        ("may_rely_on_caller", "only_race_for_row", "other_explanation", "protection_by_callers"),
        "compat.race_functions",
    ),
    "harness.races.diagnosis.responses": {"about_posts": "harness.races.diagnosis.causes"},
    "harness.races.frameworks.mock_calls": {"is_acting": "compat.race_functions"},
    "harness.races.planning.sources": {
        "AFTER_ADMINS_SAVE": "harness.races.frameworks.known",
        "DEPTH_MAX": "harness.races.planning.source_locks",
    },
    "harness.races.setups.played": {"Played": "harness.races.setups.played:PlayedTry"},
    "harness.races.frameworks.hook": {"ROWS_MAX": "harness.races.model.statement"},
    "checkers.linear.draw.text": {"sentence": "checkers.operations"},
    "harness.search.aim.observations": {
        "SLACK_NS": "harness.overlaps.observations",
        "Uses": "harness.overlaps.observations",
    },
    "harness.search.kept_findings": {"Ledger": "harness.search.kept_findings:KeptFindings"},
    "harness.overlaps.diagnosis.value": {"Suspect": "harness.overlaps.diagnosis.value:PossibleCause"},
    "harness.search.phase": {"Suspect": "harness.search.suspects:FailedRun"},
    "harness.search.fuzz.draw": {
        **dict.fromkeys(
            ("AT_ALL_LEVELS", "BY_PROMISES", "CONCURRENCIES", "FAULT_S", "INJECTIONS_MAX", "WORKLOADS"),
            "harness.search.fuzz.space",
        ),
        **dict.fromkeys(
            ("LEAVE", "STORE_LEVELS", "STORE_WORKLOADS", "WEAK_LEVELS"),
            "harness.bundled_store.space",
        ),
        "USUAL": "compat.store_settings",
        "OF_STORE": "harness.search.fuzz.space:OF_LIBRARY",
        "_faults": "harness.search.fuzz.space:some_faults",
    },
    "harness.search.fuzz.single_run": {
        "FAILURES": "harness.one_run.trial",
        "summarized": "harness.one_run.trial",
        "violation": "harness.one_run.trial",
    },
    "harness.search.fuzz.campaign": {
        "POLL_S": "harness.search.loop",
        "on_dask": "harness.search.fuzz.remote.executor",
        "processes": "harness.search.player",
    },
    "harness.search.fuzz.search": {
        "Limits": "harness.search.phase:Budget",
        "Search": "harness.search.fuzz.search:RandomRuns",
    },
    "harness.search.fuzz.server_space": dict.fromkeys(
        (
            *("OTHER", "BEHIND", "FULL_SPEED", "LEADING", "FAVOURED", "AT_PRIMARY", "COMPANIONS"),
            *("STALL_INTERVAL_FACTORS", "BEHIND_INTERVAL_FACTORS", "OUTAGE_ONE_IN", "FULL_SPEED_FACTOR"),
        ),
        "compat.server_search",
    )
    | dict.fromkeys(
        ("SUBSCRIBERS", "RACERS", "KEEPERS", "FIRST_DRAWS", "CONTENTION_S"),
        "compat.situations",
    ),
    "harness.core.plan.plan": {"parse_situation": "compat.situations"},
    "harness.core.runner.schedule": dict.fromkeys(("FINAL_S", "read_again"), "compat.schedules"),
    "harness.core.runner.staging": dict.fromkeys(("Kind", "Leaders", "Stage"), "compat.situations"),
    "harness.core.interfaces.step_failures": {
        "SweepStrike": "harness.core.interfaces.step_failures:Failpoint"
    },
    "harness.one_run.rounds": {
        **dict.fromkeys(("FILE", "as_described_today", "read_rounds"), "harness.one_run.server_case"),
        "Rounds": "harness.one_run.server_case:ServerCase",
    },
    "harness.search.examination": {"RealFailure": "compat.server_records"},
    "harness.servers.executors.cluster.run": {
        **dict.fromkeys(("Stopwatch", "run_isolated"), "compat.server_search"),
        **dict.fromkeys(("Deadline", "NOTHING_KNOWN"), "harness.servers.executors.assignment"),
        **dict.fromkeys(("Found", "Ran", "Shrunk"), "compat.server_records"),
        **dict.fromkeys(("SHRINK_TRIES", "shrink_isolated"), "harness.servers.jobs.shrinking"),
        **dict.fromkeys(("T", "elsewhere", "unpack"), "compat.worker_archives"),
        "play_isolated": "compat.server_engines",
        "play_on_cluster": "harness.servers.jobs.dispatch:play_case",
    },
    "harness.servers.executors.assignment": {"Unshrunk": "harness.servers.model.backlog"},
    "harness.servers.sorting.triage": {
        "Proof": "compat.server_records",
        "TURNS_MAX": "harness.servers.sorting.sorter",
        "WAVES_MAX": "compat.defects",
    },
    "harness.servers.model.defects": {"OF_DATA": "compat.defects", "words_of": "compat.defects"},
    "harness.servers.executors.single_node.checks": {
        "Result": "harness.servers.executors.single_node.checks:CheckResult",
        "STRUCK_STATES_MAX": "harness.servers.executors.single_node.checks:BRANCHES_MAX",
    },
    "harness.servers.executors.single_node.client": {
        "SweepClient": "harness.servers.executors.single_node.client:NodeClient"
    },
    "harness.servers.executors.single_node.life": dict.fromkeys(
        ("EXIT_LIMIT_S", "Exited", "POLL_S", "STOP_LIMIT_S", "T"),
        "harness.servers.executors.single_node.driver",
    ),
    "harness.servers.executors.single_node.judge": {
        "Judge": "harness.servers.executors.single_node.judge:NodeJudge"
    },
    "harness.servers.executors.single_node.session": {
        **dict.fromkeys(
            ("LATER_PHASES", "RECOVERY", "SET_UPS", "WORK"), "harness.servers.strategies.sweep.guide"
        ),
        **dict.fromkeys(("Order", "Swept"), "compat.server_records"),
        **dict.fromkeys(("repeat_isolated", "sweep_isolated"), "compat.server_engines"),
    },
    "harness.servers.findings.inconclusive": {
        "DoubtfulRound": "harness.servers.findings.inconclusive:InconclusiveRound",
        "Doubts": "harness.servers.findings.inconclusive:InconclusiveRounds",
    },
    "harness.servers.findings.journal": {
        "Finding": "harness.search.findings",
        **dict.fromkeys(("NEW_RUNS", "Purpose", "ServerFailure"), "compat.server_records"),
        "RunRecord": "harness.servers.findings.stored_result:StoredResult",
    },
    "harness.servers.model.coverage": dict.fromkeys(
        ("WORDS_MAX", "LINES_MAX", "KINDS_MAX", "log_kinds"), "compat.situations"
    ),
    "harness.servers.model.crash_points": {
        "Agenda": "harness.servers.model.crash_points:CrashPointQueue",
        "Pair": "harness.servers.model.crash_points:StepPair",
        "strikes_at": "harness.servers.model.crash_points:failpoints_at",
        "Strikes": "harness.servers.model.crash_points:Failpoints",
        "SweepRecord": "harness.servers.model.crash_points:SessionRecord",
    },
    "harness.servers.model.result": {"FOLLOW_UPS": "compat.server_records"},
    "harness.servers.model.steps": dict.fromkeys(
        ("TRIES_EACH", "MISSES_MAX", "MISS_COST", "LOG_COST", "Sighting", "Target", "ways_of"),
        "compat.situations",
    ),
    "harness.servers.report.headline": {"gist": "compat.server_engines"},
    "harness.servers.report.overview": dict.fromkeys(("LOSSES", "OUTAGES"), "harness.servers.model.failure"),
    "harness.servers.report.summary": {
        "commands_sent": "harness.servers.strategies.commands.report",
        "doubts": "harness.servers.report.summary:inconclusive_rounds",
        "lacking_faults": "harness.servers.scheduling.capabilities",
        **dict.fromkeys(("not_reached", "steps_struck"), "harness.servers.strategies.rounds.report"),
    },
    "harness.servers.reproducer.bug_report": {
        "EXPECTED": "harness.servers.reproducer.expectation",
        "bug_report": "compat.bug_reports",
    },
    "harness.servers.reproducer.faults": {
        "failpoint_as_event": "harness.one_run.analysis.signature:failpoint_event"
    }
    | dict.fromkeys(("PATHS_MAX", "advice_for", "strace_for"), "compat.bug_reports"),
    "harness.servers.reproducer.markdown": {"numbered": "compat.bug_reports"},
    "harness.servers.reproducer.nodes": dict.fromkeys(("WAIT", "variable"), "compat.bug_reports"),
    "harness.servers.reproducer.regression_test": {
        "KeptPlan": "harness.servers.reproducer.regression_test:RegressionTest"
    },
    "harness.servers.reproducer.replay": {"Tally": "harness.servers.reproducer.replay:ReplayTally"},
    "harness.servers.reproducer.reproducer": {"PREFIXES": "compat.bug_reports"},
    "harness.servers.reproducer.steps": {
        "Steps": "harness.servers.reproducer.steps:ReportSteps",
        **dict.fromkeys(("SEND", "SET_UP"), "harness.servers.reproducer.requests"),
    },
    "harness.servers.scheduling.admission": {"Room": "harness.servers.scheduling.admission:Admission"},
    "harness.servers.scheduling.scheduler": {
        "TimeShares": "harness.servers.scheduling.scheduler:TimeScheduler"
    },
    "harness.servers.search": {
        "FollowUps": "compat.server_search",
        **dict.fromkeys(
            ("REPEATS", "SHRINK_SHARE", "SHRINK_RUNS_MIN", "SHRINK_MIN_S", "SHRINK_MAX_S"),
            "harness.search.examination",
        ),
        **dict.fromkeys(("Done", "KINDS", "Outcome", "Task"), "compat.server_records"),
        **dict.fromkeys(("FIRST_ROUNDS", "LEADERLESS_MAX"), "harness.servers.strategies.rounds.strategy"),
        "ServerRuns": "compat.server_engines",
    },
    "harness.servers.executors.single_node.resting_case": {"is_at_rest": "compat.server_search"},
    "harness.servers.sorting.unshrunk": {"sort_unshrunk": "harness.servers.jobs.dispatch:sort_backlog"},
    "harness.servers.strategies.commands.planner": dict.fromkeys(
        ("AMONG_SEVERAL", "RESTARTS"), "compat.server_search"
    ),
    "harness.servers.strategies.fault_conflicts": {
        "Sharing": "harness.servers.strategies.fault_conflicts:FaultConflicts"
    },
    "harness.servers.strategies.rounds.guide": {
        "Striker": "harness.servers.strategies.rounds.guide:FailpointGuide"
    },
    "harness.servers.strategies.rounds.planner": {
        **dict.fromkeys(("LIFE_S", "ROUND_S", "SLOW_S", "NEWS_FACTOR"), "compat.situations"),
        "STRIKES_MIN": "harness.servers.strategies.rounds.planner:FAILPOINTS_MIN",
    },
    "harness.servers.strategies.sweep.planner": {
        **dict.fromkeys(
            ("GUESS_READY_S", "JOB_S", "LONG_JOB_S", "SEARCH_MIN_S"),
            "harness.servers.strategies.sweep.strategy",
        ),
        **dict.fromkeys(("MORE_CHANGES", "PASSES"), "compat.server_records"),
        "Mode": "harness.servers.strategies.strategy",
        "SweepPlanner": "compat.server_engines",
        "check_alone": "harness.servers.strategies.sweep.option",
    },
    "harness.servers.strategies.sweep.report": {
        "DATA": "harness.servers.executors.single_node.files:HOME",
        "SIDES_FILE": "harness.servers.executors.single_node.format_9",
    },
    "harness.search.aim.holds": {
        "TIMEOUT_MAX_S": "harness.search.aim.stalls",
        "long_holds": "harness.search.aim.stalls:Stalls",
    },
    "harness.search.aim.background": {"distinct_steps": "harness.search.aim.observations"},
    "harness.search.aim.search": {
        "AimedSearch": "harness.search.aim.search:AimedTries",
        "THREADS": "harness.search.aim.planners",
    },
    "harness.api.options": {"Options": "harness.api.options:RunKeywords"},
    "harness.api.request": {"Request": "harness.api.request:SearchRequest"},
    "harness.api.search": {
        **dict.fromkeys(("AIMED_S", "DEFAULT_RUNS", "DEFAULT_S"), "harness.api.request"),
        "STEP_FAULTS": "harness.search.aim.planners",
        "Suspect": "harness.search.suspects:FailedRun",
        "shrunk": "harness.api.examiner",
    },
    "harness.search.aim.unfinished": dict.fromkeys(
        ("CODE", "FILES_MAX", "OUTPUT"), "harness.search.fingerprint"
    ),
    "harness.search.aim.coverage": {"FORMAT": "harness.search.aim.unfinished"},
    "harness.api.memory": {
        "Memory": "harness.api.memory:SearchMemory",
        "OTHER_SEEDS": "harness.search.reuse",
        "append_lines": "harness.search.accepted_names:append_names",
    },
    "harness.overlaps.session": {"RECLAIM_MAX_S": "harness.overlaps.experiments"},
    "harness.definitions.journey.declaration": {
        "Options": "harness.definitions.journey.declaration:JourneyOptions",
        "HOLDS_S": "harness.overlaps.session",
        "HasState": "harness.definitions.journey.workload",
        "Parts": "harness.definitions.journey.workload",
    },
    "harness.overlaps.messages": {
        "Request": "harness.overlaps.messages:RecordedRequest",
        "OF_CONNECTION": "harness.definitions.journey.proxy",
        "TIMEOUT_S": "harness.overlaps.transports",
    },
    "harness.overlaps.recording": {
        "NO_PAGE": "harness.overlaps.messages",
        "RequestSummary": "harness.overlaps.survey",
        "Survey": "harness.overlaps.survey",
        "WATCH_S": "harness.overlaps.survey",
    },
    "harness.overlaps.survey": {"Recording": "harness.overlaps.survey:RecordedJourney"},
    "harness.definitions.journey.workload": {
        "NAME": "harness.definitions.journey.checker",
        "survey_in": "harness.definitions.journey.checker",
    },
    "harness.one_run.report.counterexample": {
        "Step": "harness.one_run.report.counterexample:LabeledOperation"
    },
    "harness.overlaps.diagnosis.scene": {"Request": "harness.overlaps.diagnosis.scene:RequestAttempt"},
    "harness.one_run.tries": {"Kept": "harness.core.interfaces.cluster:Rewinds"},
    "harness.simulator.inside.options": {"Options": "harness.simulator.inside.options:SocketOptions"},
    "harness.simulator.maelstrom.operations": {
        "Operation": "harness.simulator.maelstrom.operations:RequestKind"
    },
    "workloads.maelstrom": {
        "CONVERGENCE_S": "workloads.quiet_time:QUIET_S",
        "converge_then_read": "workloads.quiet_time:read_and_compare",
    },
    "harness.one_run.trial": {"Result": "harness.one_run.trial:Trial"},
    "harness.api.plugin.fixtures": {
        "ChaosCluster": "harness.api.options:Placed",
        "ChaosRun": "harness.api.result:Result",
    },
    "harness.definitions.scenario.performer": {
        "Request": "harness.definitions.scenario.performer:MethodCall"
    },
    "harness.definitions.service.arguments": {"time_limit": "duration:positive_seconds"},
    "compat.shrinkers": {
        "Search": "compat.shrinkers:Shrinker",
        **dict.fromkeys(
            ("AFTER_RACE_NS", "BEGINNING_S", "FEW_OPERATIONS", "RACES_MAX"),
            "harness.search.shrink.time_passes",
        ),
        **dict.fromkeys(("SMALLER_S", "TRIES_MAX"), "harness.search.shrink.predicates"),
        "ROUNDS_MAX": "harness.search.shrink.shrinker",
        "counterexample_of": "harness.search.shrink.smallest",
        "processor_time_s": "harness.one_run.processor_time",
    },
    "harness.search.shrink.smallest": {"STATEMENTS_FILE": "harness.one_run.report.explanation.text"},
    "harness.simulator": {"WAY_OUT": "harness.core.interfaces.way_out"},
    "harness.simulator.inside.files": {
        "keep_all": "harness.simulator.inside.durable",
        "lose_unsynced": "harness.simulator.inside.durable",
    },
    "harness.simulator.native.launcher": dict.fromkeys(
        ("ELF_64", "GO_MARK", "PT_INTERP"), "harness.simulator.native.binaries"
    ),
    "harness.simulator.native.page": {"Request": "harness.simulator.native.page:ThreadRequest"},
    "harness.simulator.programs.cluster": dict.fromkeys(
        ("CLIENTS_MODULE", "WORKLOAD_MODULES"), "harness.simulator.programs.starts"
    ),
    "harness.simulator.programs.process": {
        "START_NS": "harness.simulator.programs.member",
        "PATIENT": "harness.simulator.programs.member",
        "PATIENCE_NS": "harness.simulator.programs.member",
        "SERVICE_US": "harness.simulator.programs.member",
        "computed_line": "harness.simulator.programs.member",
    },
    "harness.simulator.programs.warm_starts": {"kept_processor_time_s": "compat.simulator"},
    "harness.commands.fuzz_servers": {
        "SWEEP": "harness.servers.strategies.sweep.option",
        "search_servers": "compat.server_search",
    },
    "harness.core.world.disk": dict.fromkeys(("DiskOptions", "SimDisk"), "harness.bundled_store.sim.disk"),
    "store.cli.program": {"KILL_S": "store.cli.supervisor"},
    "store.core.data.stale": {
        "ALIGN_AT_ONCE": "store.core.bulk:CONCURRENT_REGISTERS",
        "PAGE_KEYS": "store.core.repair.antientropy",
        "SETTLE_NANOS": "store.core.repair.antientropy",
        "digest_of": "store.core.repair.inventory:ballot_digest",
    },
    "store.core.ownership.transfer": {
        "CONCURRENT_REGISTERS": "store.core.bulk",
        "LAST_KEY": "store.core.ownership.sources",
    },
    "store.core.repair.hints": {"PAUSE_NANOS": "store.core.pages"},
    "store.core.repair.inventory": dict.fromkeys(("PAUSE_NANOS", "SLICE_RECORDS"), "store.core.pages"),
    "store.core.repair.scrub": {"PAUSE_NANOS": "store.core.pages"},
    "store.core.repair.throttle": {"PAGE_BYTES": "store.core.pages"},
    "store.net.address": {"is_loopback": "loopback"},
    "store.net.channel": {"dial": "dialing"},
    "store.core.identity.gate": {"allowed_while_accused": "compat.identity"},
    "store.resp.connection": {"DraftCommand": "compat.redis_port"},
    "store.resp.draft": {"KeyLocks": "compat.redis_port"},
    "systems.clients.patroni_config": {"REACH_OUTSIDE": "compat.patroni"},
    "systems.etcd": {"LEASE_S": "systems.clients.etcd"},
    "systems.nats": dict.fromkeys(("COPIES_MAX", "WRONG_LAST_SEQUENCE", "ignore"), "systems.clients.nats"),
}
"""By the current name of a module, what it no longer has. Each entry names the new module, followed by the
new name if that has changed, too. The module must call `keep_attributes`."""
MEMBERS = {
    "Checked": {"strikes": "failpoints"},
    "FailoverTimes": {"is_unknown": "needs_long_wait"},
    "ContainerCluster": {
        name: f"{part}.{name}"
        for part, names in {
            "_network": "cut heal shape unshape reset_connections stop_resetting",
            "_client_cuts": "cut_clients heal_clients",
            "_clocks": "bump strobe drift reset",
            "_disks": "fill slow mend_disks",
        }.items()
        for name in names.split()
    },
    "KeptRound": {"strikes": "failpoints"},
    "RoundPlanner": {"striker": "guide"},
    "CaseResult": {
        **dict.fromkeys(
            (
                *("of_cause", "with_past", "deleted", "trigger", "doubt", "is_conclusive", "was_cut_short"),
                *("open_question", "suspicions", "failed_starts", "past_s", "folder", "workload", "level"),
                *("nodes", "settings", "version", "script", "severity", "is_shrunk", "partly_shrunk"),
                *("copies", "is_quick", "strikes", "rounds", "session", "defects", "unsorted"),
                *("recurrences", "accepted", "absorbed", "explained", "witness", "has_proofs"),
            ),
            "harness.servers.findings.stored_result:stored",
        ),
        "plan": "outline.plan",
        "code": "coverage.code",
        "is_small": "evidence.is_small",
    },
    "Journal": {"agenda": "crash_points", "doubts": "inconclusive", "sweeps": "sessions"},
    "ServerFinding": {
        "suspect": "",
        "run": "record",
        "cause": "failure.cause",
        "severity": "failure.severity",
    },
    # An examination used to take these, with a `RealFailure` as their suspect.
    "Finding": {
        name: f"suspect.{name}"
        for name in (
            "name",
            "took_s",
            "past_s",
            "can_repeat",
            "can_shrink",
            "deletable",
            "is_certain",
            "needs_sorting",
        )
    },
}
"""By the name of a class, the attributes that only older programs need, each with the path to its value. An
empty path stands for the object itself, and `module:function` for the same attribute of what that function
makes of the object. The class must be decorated with `keep_members`."""
KEYWORDS = {
    f"{name}_s": name
    for name in (
        "time_limit",
        "op_timeout",
        "fault_interval",
        "recovery_limit",
        "analysis_limit",
        "heal_after",
    )
}
"""The new name of each keyword of `stormcellar.run`, by its old one."""
TRIGGER = "_stormcellar_old_names"
IMPORT_SYSTEM = ("importlib", "importlib.util", "importlib._bootstrap", "_frozen_importlib")


class Finder:
    """Finds the modules that have moved. It also finds `stormcellar.X.Y` where a program imports `X.Y`,
    unless another finder knows that name."""

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name.partition(".")[0] in OLD_NAMES and self._is_ours(name, path):
            return alias_spec(name, _current(ROOT + name))
        return alias_spec(name, new) if name.startswith(ROOT) and (new := _current(name)) != name else None

    def _is_ours(self, name: str, path: Sequence[str] | None) -> bool:
        parent = sys.modules.get(name.rpartition(".")[0])
        if parent is not None and parent.__name__.startswith("stormcellar."):
            return True
        if parent is not None and getattr(parent, "__file__", None) is not None:
            return False  # a package of the user's, which is complete; a folder without `__init__.py` is not
        specs = (finder.find_spec(name, path) for finder in sys.meta_path if not _is_for_old_names(finder))
        other = next((spec for spec in specs if spec is not None), None)
        if other is not None:
            return parent is None and _is_our_folder(other, name)
        return parent is not None or _is_for_submodule(name)


def _current(module: str) -> str:
    """Today's name of a module, also if only its package has moved."""
    old = module.removeprefix(ROOT)
    while old and old not in MODULES:
        old = old.rpartition(".")[0]
    return _current(ROOT + MODULES[old] + module.removeprefix(ROOT + old)) if old else module


def keep_attributes(module: str) -> None:
    """Lets a module still have its entries in `ATTRIBUTES`. Call it with `__name__`."""
    moved = ATTRIBUTES.get(module.removeprefix(ROOT), {})

    def find(name: str) -> Any:
        if name not in moved:
            raise AttributeError(f"module {module!r} has no attribute {name!r}")
        home, _, new = moved[name].partition(":")
        return getattr(import_module(ROOT + home), new or name)

    vars(sys.modules[module])["__getattr__"] = find


def keep_members(kind: type[T]) -> type[T]:
    """Lets a class still have its entries in `MEMBERS`."""
    from operator import attrgetter

    def alias(old: str, new: str) -> property:
        if ":" in new:
            home, _, function = new.partition(":")
            return property(lambda self: getattr(getattr(import_module(ROOT + home), function)(self), old))
        return property(lambda self: attrgetter(new)(self) if new else self)

    for old, new in MEMBERS[kind.__name__].items():
        setattr(kind, old, alias(old, new))
    return kind


def current_keywords(given: Mapping[str, Any]) -> dict[str, Any]:
    """Raises ValueError if a keyword has a value under both of its names."""
    found = {name: value for name, value in given.items() if name not in KEYWORDS}
    for old, new in KEYWORDS.items():
        if given.get(old) not in (None, ""):
            if found.get(new) not in (None, ""):
                raise ValueError(f"{new} and {old} are the same argument, so give only one of them")
            found[new] = given[old]
    return found


def alias_spec(old: str, new: str) -> ModuleSpec | None:
    """Returns a spec that imports the module `new` under the name `old`, or None if `new` does not exist."""
    from importlib.util import find_spec  # takes milliseconds

    found = find_spec(new)
    if found is None:
        return None
    return ModuleSpec(
        old,
        _Loader(found),  # type: ignore[arg-type]
        origin=found.origin,
        is_package=found.submodule_search_locations is not None,
    )


class _Loader:
    """Gives the module of the new name instead of a second copy."""

    def __init__(self, new: ModuleSpec) -> None:
        self._new = new

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        module = import_module(self._new.name)
        self._own_spec = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        module.__spec__ = self._own_spec  # the import system has replaced it with the old name's

    def get_code(self, name: str) -> CodeType | None:
        """For `python -m store`."""
        code: CodeType | None = self._new.loader.get_code(self._new.name)  # type: ignore[union-attr]
        return code


def _is_for_old_names(finder: object) -> bool:
    return getattr(finder, "__module__", None) in (__name__, TRIGGER)


def _is_our_folder(spec: ModuleSpec, name: str) -> bool:
    """Whether the module is that of this distribution, found in the working directory."""
    ours = os.path.join(os.path.dirname(__file__), name, "__init__.py")
    return spec.origin is not None and os.path.exists(spec.origin) and os.path.samefile(spec.origin, ours)


def _is_for_submodule(name: str) -> bool:
    """Whether the package `name` is imported on the way to one of its modules, or by `python -m`."""
    frame = sys._getframe(1)
    while frame.f_back is not None:
        frame = frame.f_back
        caller = frame.f_globals.get("__name__", "")
        if str(frame.f_locals.get("name", "")).startswith(f"{name}.") and caller in IMPORT_SYSTEM:
            return True
        if caller not in (__name__, TRIGGER, *IMPORT_SYSTEM):
            return caller in ("pkgutil", "runpy")
    return False


def install() -> None:
    """Called when the package is imported, and by the `.pth` file of older editable installs."""
    if not any(isinstance(finder, Finder) for finder in sys.meta_path):
        sys.meta_path.insert(0, Finder())
