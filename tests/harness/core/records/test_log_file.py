"""Reading logs piece by piece."""

import tempfile
from pathlib import Path
from unittest.mock import patch

from hypothesis import given, settings
from hypothesis import strategies as st

from stormcellar.harness.core.records import log_file
from tests.support.seeds import examples


@settings(max_examples=examples(200))
@given(st.text("ab\n", max_size=30), st.text("ab", min_size=1, max_size=4), st.integers(1, 6))
def test_blocks_behave_as_whole_file(contents, text, block):
    with tempfile.TemporaryDirectory() as folder, patch.object(log_file, "BLOCK_BYTES", block):
        log = Path(folder, "log")
        log.write_text(contents)
        pieces = list(log_file.lines_of(log, block))
        assert b"".join(pieces).decode() == contents
        assert all(len(piece) <= block for piece in pieces)
        assert log_file.end_of(log) == contents[-block:]
        assert log_file.count_in(log, text) == contents.count(text)
        log_file.blank_out(log, text)
        assert log.read_text() == contents.replace(text, "*" * len(text))
