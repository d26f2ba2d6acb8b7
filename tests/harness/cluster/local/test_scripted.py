"""A journey on real processes finds a race, and passes once that is fixed."""

import psutil
import pytest

from stormcellar import journey, run
from tests.support.box_office import post, without_worker

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.needs("postgres", "redis-server")]
SEARCH = {
    "cluster": "local",
    "seed": 1,
    "skip_aims": ["twins", "steps"],
    "keep_going": False,
    "shrink": False,
}


@journey
def sell_out(node, set_up):
    with set_up:
        post(node, "/buy/hamlet/0")
    assert [post(node, f"/buy/hamlet/{id}") for id in (1, 2)] == [200, 409]


def test_race_is_found_until_fixed(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    before = set(psutil.Process().children())
    found = run(without_worker("race"), sell_out, **SEARCH)
    assert found.status == "invalid", found.text
    assert "race: extra row in receipts, extra row in tickets" in found.cause.kinds
    assert "SELECT free FROM shows" in found.text
    assert run(without_worker("race"), sell_out, plan=found.path).cause == found.cause
    fixed = run(without_worker("none"), sell_out, **SEARCH)
    assert fixed.valid, fixed.text
    assert "conflicting pair" in "\n".join(fixed.notes)
    assert set(psutil.Process().children()) <= before
