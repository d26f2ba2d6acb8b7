import pytest

from docs.includes import ROOT
from tests.support.manuals import last_manual


@pytest.fixture(params=["today", "last-release"])
def manual(request, tmp_path_factory):
    """A folder with `docs/tutorial` and `examples`. The commands of the last release must end as they did,
    but only today's pages must have today's words in their output."""
    return ROOT if request.param == "today" else last_manual(tmp_path_factory.mktemp("manual"))
