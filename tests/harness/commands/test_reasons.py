"""The reasons and the commands at the end of the output."""

import json

from tests.support.command import call_harness


def checked(folder, operations, *options):
    """Returns the first line for these operations, each of which has the fields of its two events."""
    events = [{**each, **event} for each, *both in operations for event in both]
    lines = [json.dumps({"time": number * 10**9, **event}) for number, event in enumerate(events)]
    (folder / "history.jsonl").write_text("\n".join(lines) + "\n")
    return call_harness(folder, "check", *options, "history.jsonl").stdout.splitlines()[0]


def completed(f, value, **fields):
    return {"process": 0, "f": f, "value": value, **fields}, {"type": "invoke"}, {"type": "ok"}


def test_stale_read_names_far_clocks(tmp_path):
    offsets = {"bit": True, "offsets_ms": {"n2": -30000, "n3": 2}}
    bump = {"process": "nemesis", "type": "info", "f": "clock-bump"}, {"value": {}}, {"value": offsets}
    writes = [completed("write", number, node=f"n{number}") for number in (1, 2)]
    reason = checked(tmp_path, [bump, *writes, completed("read", 1, node="n3")])
    assert "30 s behind" in reason
    assert "0.002 s ahead" not in reason


def test_excerpt_names_the_true_place(tmp_path):
    appends = [completed("txn", [["append", 1, last], ["r", 1, [3, 21, last]]]) for last in (61, 62)]
    assert "read 62 after 21" in checked(tmp_path, appends, "--excerpt")


def test_command_stays_on_one_line(tmp_path, monkeypatch):
    monkeypatch.setenv("COLUMNS", "40")
    words = ["run", "--nodes", "3", "--faults", "none", "--time-limit", "1", "--seed", "1"]
    assert f"harness {' '.join(words)}\n" in call_harness(tmp_path, *words, "--quiet").stdout
