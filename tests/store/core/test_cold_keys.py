"""A few seeds of the campaign with cold keys and mistakes. The nightly job runs many others."""

import pytest

from tests.campaign import cold_keys


@pytest.mark.slow
def test_cold_keys_survive_mistakes():
    assert [found for seed in range(4) if (found := cold_keys(seed))] == []
