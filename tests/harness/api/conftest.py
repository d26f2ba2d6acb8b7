import math

import pytest

from stormcellar.harness.analysis import stuck
from stormcellar.harness.simulator.programs.warm_starts import warm_starts


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path, monkeypatch):
    """`run` writes below the current directory."""
    monkeypatch.chdir(tmp_path)


@pytest.fixture(scope="module")
def shared_imports():
    """Lets the simulated runs of a file share their fork servers, as the runs of a search do, because
    importing libraries costs more than a short run. Its tests must not change the environment."""
    with warm_starts():
        yield


@pytest.fixture
def load_is_no_excuse(monkeypatch):
    """Makes a stuck service invalid even on a busy machine, where the verdict would be unknown."""
    monkeypatch.setattr(stuck, "SHORT_SHARE", math.inf)
