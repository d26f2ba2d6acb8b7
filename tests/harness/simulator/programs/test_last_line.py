"""The reason that is given for a process that has exited."""

import traceback

from stormcellar.harness.simulator.programs.host import last_line


def test_group_of_exceptions_is_unwrapped(tmp_path):
    log = tmp_path / "log"
    log.write_text("".join(traceback.format_exception(ExceptionGroup("tasks", [KeyError("job")]))))
    assert last_line(log) == "KeyError: 'job'"
