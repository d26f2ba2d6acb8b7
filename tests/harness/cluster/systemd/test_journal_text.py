"""The pieces of an entry are joined again, whatever other programs have logged between them."""

import inspect
import json
import subprocess
import sys

import pytest

from stormcellar.harness.cluster.systemd import journal_text

JOURNAL = [
    {"MESSAGE": "STATEMENT:  INS", "_STREAM_ID": "a", "_LINE_BREAK": "line-max"},
    {"MESSAGE": "elected", "_STREAM_ID": "b"},
    {"MESSAGE": list(b"ERT \xff"), "_STREAM_ID": "a"},
    {"MESSAGE": "Stopping"},
    {"MESSAGE": "\tVALUES", "_STREAM_ID": "a"},
    {"MESSAGE": "LOG:  done", "_STREAM_ID": "a"},
]
LINES = [json.dumps(record).encode() for record in JOURNAL]


@pytest.mark.real
def test_script_joins_the_pieces() -> None:
    words = [sys.executable, "-I", "-c", inspect.getsource(journal_text), "1000"]
    text = subprocess.check_output(words, input=b"\n".join(LINES))
    assert text == b"STATEMENT:  INSERT \xff\n\tVALUES\nelected\nStopping\nLOG:  done\n"


def test_long_log_loses_whole_entries() -> None:
    assert journal_text.text_of(LINES, 50) == b"elected\nStopping\nLOG:  done\n"
