"""The names of steps. The log lines have the shapes of well-known servers."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.harness.core.plan.plan import _FAULT
from stormcellar.harness.hosts.agent.tracing.names import NAME_CHARS_MAX, file_step, log_step


@pytest.mark.parametrize(
    ("path", "name"),
    [
        ("/data/snap/00000000000003e9.snap.db", "N.snap.db"),
        ("0000000000000001-00000000000000af.wal", "N.wal"),
        ("/data/tmp482910", "tmpN"),
        ("temp-rewriteaof-bg-512.aof", "temp-rewriteaof-bg-N.aof"),
        ("/data/c0ffee00-abcd-4bad-beef-0123456789ab.meta", "N.meta"),
        ("/data/x7Gq2z", "N"),
        ("/data/member/", "member"),
        ("/data/alpha.conf", "N.conf"),
        ("a b,c@d", "a_b_c_d"),
    ],
)
def test_files_lose_their_numbers(path, name):
    assert file_step("rename", path, ["alpha"]) == f"rename.{name}"


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("2026-01-02 10:00:00.12 I | server: saved snapshot at index 17\n", "server-saved-snapshot-at-index"),
        ("raft2026/01/02 10:00:00 INFO: 8e9e05c5 became leader at term 2", "became-leader-at-term"),
        ('{"level":"info","ts":"10:00:00Z","msg":"saved \\"x\\" snapshot","index":1}', "saved-snapshot"),
        ('{"t":{"$date":"x"},"s":"I","msg":"Waiting for connections"}', "waiting-for-connections"),
        ('{"applied":17,"term":2}', "applied-term"),
        ('time=10:00:00 level=info msg="compacted the log" rev=5', "compacted-the-log"),
        (
            "51:M 02 Jan 2026 10:00:00.1 * Background saving started by pid 7",
            "background-saving-started-by-pid",
        ),
        ("2026-01-02 10:00:00.1 CET [51] LOG:  redo starts at 0/1A2B", "redo-starts-at"),
        ("\0\0\x3c\0\x07\0\0\0t2026-01-02 10:00:00.1 UTC [7] LOG:  redo done", "redo-done"),
        ("2026-01-02 10:00:00,1 [id:1] - INFO  [Peer[id=1](a):Peer@14] - LOOKING", "looking"),
        ("\x1b[32mjoined alpha in /srv/data\x1b[0m\nand more", "joined-in"),
        ("[main] INFO org.example.server.Wal - Creating new file: log.1", "wal-creating-new-file"),
        ("one two three four five six seven eight nine", "one-two-three-four-five-six-seven-eight"),
    ],
)
def test_lines_keep_their_message(line, name):
    assert log_step(line, ["alpha"]) == f"log.{name}"


@pytest.mark.parametrize("output", ["", "\n", "12 34", "\tat a.b(C.java:1)", "key\0\x01value"])
def test_other_output_is_no_step(output):
    assert log_step(output) == ""


@given(st.text())
def test_any_name_fits_the_option(text):
    for name in filter(None, [file_step("sync", text), log_step(text)]):
        assert _FAULT.fullmatch(f"step:hold={name}")
        assert len(name) <= NAME_CHARS_MAX
        assert not {"@", "="} & set(name)
