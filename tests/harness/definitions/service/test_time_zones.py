"""The transitions that MySQL gets are those of Python's own reader."""

from datetime import datetime
from pathlib import Path
from zoneinfo import TZPATH, ZoneInfo

import pytest

from stormcellar.harness.definitions.service import time_zones

FOLDER = next((Path(folder) for folder in TZPATH if Path(folder, "UTC").exists()), None)
ZONES = ["UTC", "Asia/Kolkata", "Europe/Berlin", "Europe/Dublin", "America/Santiago", "Australia/Lord_Howe"]

pytestmark = pytest.mark.skipif(FOLDER is None, reason="this machine has no time zones")


def offset_s(name, at_s):
    return datetime.fromtimestamp(at_s, ZoneInfo(name)).utcoffset().total_seconds()


@pytest.mark.parametrize("name", ZONES)
def test_offsets_match_zoneinfo(name):
    changes = time_zones.transitions((FOLDER / name).read_bytes())
    ends_s = [*(change.at_s - 1 for change in changes[1:]), 2**31 - 2]
    for change, end_s in zip(changes, ends_s, strict=True):
        times_s = [*range(change.at_s, end_s, 50 * 86_400), end_s]
        assert {offset_s(name, at_s) for at_s in times_s} == {change.offset_s}


@pytest.mark.parametrize("name", ZONES[2:])
def test_rule_gives_later_years(name):
    """A slim file lists no transitions that its rule gives."""
    _, rule = time_zones._listed((FOLDER / name).read_bytes())
    changes = time_zones._by_rule(rule)[-12:]
    assert changes
    for change in changes:
        assert offset_s(name, change.at_s - 1) != offset_s(name, change.at_s) == change.offset_s


def test_statements_fit_into_bootstrap():
    assert max(map(len, time_zones.statements())) < 20_000
