"""Finds the writes with which a test stages a conflict in the middle of its own request or call.

A test of "the row has just been deleted" replaces a function by a fake that deletes the row. In production,
somebody else does that, but each replay of this request does it again.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import replace

from stormcellar.harness.races.model.operations import RequestId, SentWrite, Suite
from stormcellar.harness.races.model.own_files import is_own_file, is_test_code
from stormcellar.harness.statements.source_lines import source_line
from stormcellar.harness.statements.step import Origin
from stormcellar.source_paths import short_path


def set_aside_staged_writes(suite: Suite) -> None:
    """Notes them in their operations, and takes them from the suite's writes, because they are part of a
    test's set-up. A fake stages nothing if it only writes tables that the rest of the operation does not use,
    as when it keeps a list of the mails that it was given."""
    used = {operation.id: set(operation.reads) for operation in suite.operations}
    of_fakes: dict[SentWrite, Origin] = {}
    for write in suite.writes:
        if write.request is None or write.request not in used:
            continue
        if fake := _line_of_fake(write, suite.tests.get(write.request.test, "")):
            of_fakes[write] = fake
        else:
            used[write.request] |= write.tables
    staged = defaultdict[RequestId, dict[str, str]](dict)
    for write, fake in of_fakes.items():
        assert write.request is not None
        for table in write.tables & used[write.request]:
            staged[write.request][table] = f"{short_path(fake.file)}:{fake.line}"
    suite.writes = [write for write in suite.writes if not (write in of_fakes and write.request in staged)]
    suite.operations = [
        replace(each, staged_writes=tuple(sorted(staged[each.id].items()))) if each.id in staged else each
        for each in suite.operations
    ]


def _line_of_fake(write: SentWrite, test_file: str) -> Origin | None:
    """The line in the test's file that has asked for the write, if the project has called that code. The
    other files of the tests do not count, because those of a library have its example application."""
    lines = [Origin(*frame) for frame in write.frames if is_own_file(frame[0])]
    of_project = [
        at for at, line in enumerate(lines) if line.file != test_file and not is_test_code(line.file)
    ]
    called = lines[: max(of_project, default=0)]
    for line in called:
        if line.file == test_file:
            return line
        if not ((source := source_line(line)) and source.passes_on):  # as a model's own `save` does
            break
    return None
