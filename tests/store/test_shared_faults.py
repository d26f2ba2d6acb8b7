"""The same fault of their files hits one, two or all real nodes. The campaign `shared-faults` plays more
seeds."""

import pytest

from tests.support import shared_faults
from tests.support.seeds import seeds

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.needs("linux", "cc")]


@pytest.mark.parametrize("seed", seeds(4))
def test_no_acknowledged_key_is_absent(seed):
    found = shared_faults.play(seed)
    assert not found, "\n".join(found)
