"""A node's monitor knows its logs. The tests of slow and stalled disks cover its tracer."""

from stormcellar.harness.hosts.agent.context import Context
from stormcellar.harness.hosts.agent.monitor import monitor_of


def test_each_start_has_its_output(tmp_path):
    context, path = Context(tmp_path, undo=None), tmp_path / "logs/n1.log"
    for line in (b"first\n", b"second\n"):
        log = monitor_of(context, "n1").log("server", path)
        with log.open() as output:
            output.write(line)
        assert log.last_words().lines == [line.decode().strip()]
        log.note_stop()
    assert (log.last_output(), log.last_words().lines) == ("second", [])
    assert monitor_of(context, "n1").log_sizes() == {str(path): 13}
    assert monitor_of(context, "n2").log_sizes() == {}


def test_daemons_share_one_file(tmp_path):
    monitor, path = monitor_of(Context(tmp_path, undo=None), "n1"), tmp_path / "n1.log"
    for daemon in ("server", "proxy"):
        with monitor.log(daemon, path).open() as output:
            output.write(f"{daemon}\n".encode())
    assert monitor.log("server", path).last_output() == "server / proxy"
    assert monitor.log("proxy", path).last_output() == "proxy"
