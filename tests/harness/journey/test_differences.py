"""What counts as a difference between two plays."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.harness.datastores.postgres.client import Login
from stormcellar.harness.datastores.postgres.rows import DatabaseContents, Table
from stormcellar.harness.datastores.postgres.schema import Relation
from stormcellar.harness.datastores.postgres.state import PostgresState
from stormcellar.harness.journey.differences import Noise, Play
from stormcellar.harness.journey.rows import NULL, Change, changes
from stormcellar.harness.systems.fakes.description import RunningFake
from stormcellar.harness.systems.fakes.messages import HttpRequest

STATES = {"db": PostgresState(Login("", 0, "", "", "postgres"))}
NOON = 1_700_049_600


def play(*made, began_s=NOON):
    return Play([], made, began_s, began_s + 1)


def new(**values):
    return Change("t", "new", "", values)


def changed(before, after):
    return Change("t", "changed", "id = 1", {"v": after}, {"v": before})


def names(noise, got, expected):
    return [name for each in noise.differences(got, expected) for name in each.names]


def contents(rows, key=("id",)):
    relation = Relation("t", "t", "table", 1, ("id", "v"), ("id", "v"), key)
    table = Table(relation, tuple(f"({id},{value})" for id, value in rows))
    return {"db": {"postgres": DatabaseContents({"t": table})}}


tables = st.dictionaries(st.integers(0, 4), st.integers(0, 2)).map(lambda rows: list(rows.items()))


@given(tables, tables, tables, st.sampled_from([("id",), ()]), st.randoms())
def test_only_different_tables_differ(before, first, second, key, random):
    random.shuffle(second)
    plays = [play(*changes(contents(before, key), contents(it, key), STATES)) for it in (first, second)]
    assert bool(Noise().differences(*plays)) == (sorted(first) != sorted(second))


def test_generated_column_is_learned():
    noise = Noise()
    noise.learn(play(new(id="1", v="a")), play(new(id="101", v="a")))
    assert names(noise, play(new(id="7", v="a")), play(new(id="1", v="a"))) == []
    assert names(noise, play(new(id="7", v="b")), play(new(id="1", v="a"))) == ["t.v"]
    assert names(noise, play(new(id=NULL, v="a")), play(new(id="1", v="a"))) == ["t.id"]


def test_lost_generated_value_counts():
    noise = Noise()
    noise.learn(play(changed("old", "x")), play(changed("old", "y")))
    assert names(noise, play(), play(changed("old", "x"))) == ["t.v"]


@pytest.mark.parametrize(
    ("got", "later_s", "differs"),
    [
        ("2023-11-15 13:00:02+00", 0, False),
        ("2023-11-15 13:10:00+00", 600, False),
        ("2023-11-15 13:00:00+00", 600, False),
        ("2023-11-15 12:00:00+00", 0, True),
        (NULL, 0, True),
    ],
)
def test_times_are_compared_coarsely(got, later_s, differs):
    expected = play(new(due="2023-11-15 13:00:00+00"))
    assert bool(names(Noise(), play(new(due=got), began_s=NOON + later_s), expected)) == differs


def test_ignored_parts_never_differ():
    got, expected = play(new(v="a"), new(v="b")), play(new(v="c"))
    assert names(Noise(["t.v"]), got, expected) == ["extra row in t"]
    assert names(Noise(["t"]), got, expected) == []


def test_reads_of_a_fake_are_no_changes():
    sent = [HttpRequest(method, "/products", {}, b"") for method in ("GET", "POST")]
    assert [
        it.values["method"]
        for it in changes({"shop": []}, {"shop": sent}, {"shop": RunningFake("shop", "http", "", 0)})
    ] == ["POST"]
