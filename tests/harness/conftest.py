import pytest

from stormcellar.harness.simulator.programs.warm_starts import warm_starts


@pytest.fixture(scope="module")
def shared_imports():
    """Lets the simulated runs of a file share their fork servers, as the runs of a search do, because
    importing libraries costs more than a short run. Its tests must not change the environment."""
    with warm_starts():
        yield
