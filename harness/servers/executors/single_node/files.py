"""Writes the run directory of a failed check."""

from __future__ import annotations

import re
import time
from tempfile import TemporaryDirectory
from typing import Final

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.cluster.local.saved_folder import Folder
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.core.records.node_data import ask_for_data, pack_here
from stormcellar.harness.core.records.run_dir import RunDir, append_lines
from stormcellar.harness.core.records.servers import Servers
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.hosts.agent.tracing.names import FileNames
from stormcellar.harness.one_run.server_case import ServerCase, write_rounds
from stormcellar.harness.servers.executors.single_node.checks import CheckResult
from stormcellar.harness.servers.executors.single_node.history import ARM, failpoint_of

HOME: Final = "home"
"""The folder that has the node's files."""
BEFORE: Final = "-before"
"""In the name of the archive from before the first failpoint."""
RANDOM_PART: Final = re.compile(r"(?<![0-9a-f])(?!00)(?=[a-f]*[0-9])[0-9a-f]{4,}")
"""Such as a process id. A file with it has another name in the reader's run, unlike one with a counter."""


def write_files(
    run_dir: RunDir, plan: Plan, result: CheckResult, setup: ServerSetup, masking: Masking
) -> None:
    node = plan.nodes[0]
    write_history(run_dir, node, result, setup, masking)
    run_dir.write_plan(plan)
    write_rounds(run_dir.path, ServerCase((plan,), strikes=result.failpoints))
    for number, log in enumerate(result.logs, 1):
        text = masking.without_known(log.decode(errors="surrogateescape"))
        (run_dir.nodes / f"{node}-start-{number}.log").write_bytes(text.encode(errors="surrogateescape"))
    ask_for_data(run_dir.path)
    if result.files is not None:
        (run_dir.path / HOME).mkdir(mode=0o700)
        Folder(str(run_dir.path / HOME)).restore(result.files)
        pack_here(run_dir.path, node, str(run_dir.path / HOME), ".")
    if result.files_before is not None:
        with TemporaryDirectory(dir=run_dir.path) as home:
            Folder(home).restore(result.files_before)
            pack_here(run_dir.path, node + BEFORE, home, ".")


def write_history(
    run_dir: RunDir, node: str, result: CheckResult, setup: ServerSetup, masking: Masking
) -> None:
    """Writes what the node was asked, and how it was started. A check that has passed only has these."""
    masking.learn_from(setup)
    run_dir.nodes.mkdir(parents=True, exist_ok=True)
    write_atomically(run_dir.servers, msgspec.json.encode(Servers(time.time(), {node: masking.setup(setup)})))
    run_dir.history.write_bytes(b"")
    append_lines(run_dir.history, *[_with_paths(masking.event(op), result, node) for op in result.history])


def _with_paths(op: Op, result: CheckResult, node: str) -> Op:
    """Adds the files that fit an armed step, which a reader needs for strace."""
    if (op.process, op.f) != (NEMESIS, ARM):
        return op
    step, names = failpoint_of(op).step, FileNames([node])
    kind, known = step.partition(".")[0], sorted({*(result.files_before or ()), *(result.files or ())})
    paths = [path for path in known if names.observe(kind, path.rpartition("/")[2]).matches(step)]
    is_random = any(RANDOM_PART.search(path.rpartition("/")[2]) or "XXXXX" in step for path in paths)
    return replace(op, value={**op.value, "paths": [] if is_random else paths})
