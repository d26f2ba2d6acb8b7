"""The places of an injection, and the coverage that a search keeps."""

from random import Random

import pytest

from stormcellar.harness.cluster.binaries.choice import long_places, named_places
from stormcellar.harness.cluster.binaries.news import CodeNews
from stormcellar.harness.cluster.binaries.table import CodePlace, CodeTable, Function
from stormcellar.harness.servers.model.functions import FILE, FunctionCoverage

PUT = Function("db.put", "put.go", 10, 10, (CodePlace(10, 1, False), CodePlace(15, 7, True)))
RESTORE = Function("db.restore", "restore.go", 20, 90, (CodePlace(20, 0, False), CodePlace(25, 0, False)))
TABLES = {"one": CodeTable("db", (PUT, RESTORE))}


@pytest.mark.parametrize("address", [10, 15, 20, 25])
def test_name_leads_back_to_place(address):
    assert named_places(TABLES, [TABLES["one"].place_at(address)[0]]) == ({"one": [address]}, [])


def test_moved_line_means_whole_function():
    assert named_places(TABLES, ["db.put:8"]) == ({"one": [10, 15]}, ["db.put:8"])


def test_unknown_function_is_refused():
    with pytest.raises(ValueError, match=r"write db\.put"):
        named_places(TABLES, ["db.restore", "put:7"])


def test_usual_functions_get_no_long_holds():
    assert {at for seed in range(20) for at in long_places(TABLES["one"], {10}, Random(seed))} == {20}


def test_coverage_survives_a_cut_line(tmp_path):
    FunctionCoverage(tmp_path).add(CodeNews({}, TABLES))
    with (tmp_path / FILE).open("a") as file:
        file.write('\n{"reach')
    FunctionCoverage(tmp_path).add(CodeNews({"one": {10}}))
    resumed = FunctionCoverage(tmp_path)
    assert resumed.unreached() == {"one": [20]}
    assert [file.name for file in resumed.programs()[0].files()] == ["restore.go"]
