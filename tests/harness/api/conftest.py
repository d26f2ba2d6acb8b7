import math

import pytest

from stormcellar.harness.one_run.analysis import stuck


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path, monkeypatch):
    """`run` writes below the current directory."""
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def load_is_no_excuse(monkeypatch):
    """Makes a stuck service invalid even on a busy machine, where the verdict would be unknown."""
    monkeypatch.setattr(stuck, "SHORT_SHARE", math.inf)
