"""Long commands report their progress, and continue while they advance."""

from __future__ import annotations

import re
import sys
from itertools import count, cycle, repeat

import pytest
import trio

from stormcellar.json_text import json_text
from stormcellar.store.__main__ import main
from stormcellar.store.cli import backup, long_actions, progress
from stormcellar.store.cli.dump_file import entry_line, first_line, last_line
from stormcellar.store.cli.long_actions import Advance, while_advancing
from stormcellar.store.cli.progress import CLEAR_LINE, Progress
from stormcellar.store.client.errors import NotServed
from stormcellar.store.core.messages import Admin, Done, Found, Report
from tests.support import fake_node, runtimes


def test_time_left_in_each_pass(capsys):
    shown = Progress("loading", count(0, 5).__next__)
    for share in 0.125, 0.25, 0.0, 0.5, None, None:
        shown.report(share, "7 keys")
    assert capsys.readouterr().err.splitlines() == [
        "kv: loading: 7 keys, 25%, about 30 s left",
        "kv: loading: 7 keys, 50%, about 5 s left",
        "kv: loading: 7 keys",
    ]


def test_terminal_line_is_removed(capsys, monkeypatch):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    shown = Progress("loading", count().__next__)
    shown.report(None, "7 keys")
    shown.close()
    assert capsys.readouterr() == ("", f"{CLEAR_LINE}kv: loading: 7 keys{CLEAR_LINE}")


@pytest.mark.parametrize(
    ("counts", "code", "takes_s", "attempts"),
    [
        (count(), "timeout", 60, 5),
        (repeat(7), "timeout", 60, 1),
        (cycle([1, 2, 3]), "timeout", 60, 2),
        (count(), "contended", 60, 1),
        (count(), "timeout", 10, 1),
    ],
)
async def test_only_advancing_action_is_repeated(autojump_clock, counts, code, takes_s, attempts):
    made = []

    async def attempt():
        made.append(code)
        await trio.sleep(takes_s)
        raise NotServed("bad-request" if len(made) == 5 else code, "")

    async def look():
        return Advance(None, "", {"records": next(counts)})

    with pytest.raises(NotServed):
        await while_advancing("moving", attempt, look, 60)
    assert len(made) == attempts


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"disk_full": True, "transfer": {"records_pulled": 0, "lacks_room": True}}, "no room on n2"),
        ({"disk_full": True, "transfer": {"records_pulled": 0}}, "the disk is full on n2"),
        (
            {"nodes": ["n1", "n2"], "transfer": {"records_pulled": 0, "blocked": "n1 is gone"}},
            "; n1 is gone$",
        ),
        ({"nodes": ["n1", "n2", "n3"]}, "no response from n1, n3,"),
        ({"nodes": ["n1", "n2"], "disk_full": True}, "full on n2.*no response from n1,"),
    ],
)
async def test_stuck_move_names_its_obstacle(autojump_clock, monkeypatch, fields, reason):
    async def statuses(store):
        return [{"node": "n2", "boot": 1, "epoch": 2} | fields]

    async def attempt():
        await trio.sleep(60)
        raise NotServed("timeout", "it has begun")

    monkeypatch.setattr(long_actions, "owners_statuses", statuses)
    with pytest.raises(NotServed, match=reason):
        await while_advancing("moving", attempt, lambda: long_actions.transfer_advance(None), 60)


@pytest.mark.slow
@pytest.mark.parametrize("words", [["leave", "n2"], ["repair"]])
@pytest.mark.parametrize("fields", [{}, {"bytes_pulled": 5, "progress": {"done": 1, "total": 4}}])
def test_command_outlasts_its_timeout(words, fields, capsys, monkeypatch):
    monkeypatch.setattr(progress, "LOG_S", 0)

    def answer(request):
        if isinstance(request.body, Admin):
            return Done(request.id) if node.asked.count(request.body) > 1 else fake_node.SILENCE
        work = dict.fromkeys(["records_pulled", "keys_mended_here", "keys_mended_there"], request.id) | fields
        return Report(request.id, {"node": "n1", "boot": 1, "epoch": 2, "transfer": work, "repair": work})

    monkeypatch.setattr(long_actions, "POLL_S", 0.02)
    node = fake_node.FakeNode("n1", answer)
    with fake_node.in_a_thread(node):
        fake_node.know_each_other([node])
        assert main([*words, "--timeout", "2", "--node", str(node.address)]) == 0
    assert ("25%" in capsys.readouterr().err) == bool(fields)


def test_load_and_dump_report(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(progress, "LOG_S", 0)
    monkeypatch.setattr(backup, "SIDE_BY_SIDE", 2)
    lines = [entry_line(key, "linearizable", Found(0, b"v" * 100_000)) for key in "abcdef"]
    (tmp_path / "dump").write_bytes(b"".join([first_line([]), *lines, last_line(6)]))
    with runtimes.in_a_thread(runtimes.Nodes(1)) as [address]:
        assert main(["load", str(tmp_path / "dump"), "--node", address]) == 0
        assert re.search(r"loading: 4 keys, 400.2 kB, \d+%, about \d+ s left", capsys.readouterr().err)
        assert main(["dump", "--node", address]) == 0
    dump, reports = capsys.readouterr()
    assert dump.encode().splitlines(keepends=True)[1:-1] == lines
    assert "dumping: 6 keys, 600.3 kB" in reports


def test_dump_escapes_like_other_output():
    for text in [*map(chr, range(256)), "::error::", "##[error]", "\u2028"]:
        document = {"key": text, "level": "quorum", "value": text}
        assert entry_line(text, "quorum", Found(0, text.encode())).decode() == json_text(document) + "\n"
