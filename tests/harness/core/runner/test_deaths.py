from __future__ import annotations

from stormcellar.harness.core.runner.deaths import Deaths


def test_death_without_fault() -> None:
    deaths = Deaths()
    deaths.add("n1", "ended")
    deaths.add("n1", "ended again")
    deaths.strike(["n1"])
    deaths.recovered(["n1"])
    assert (deaths.unexpected(), deaths.stayed_down(), deaths.notes) == (["ended"], {}, [])
    deaths.excused.add("n1")
    assert deaths.unexpected() == []


def test_death_after_fault() -> None:
    deaths = Deaths()
    deaths.strike(["n1", "n2"])
    deaths.recovered(["n2"])
    for node in ("n1", "n2"):
        deaths.add(node, f"{node} ended")
    assert deaths.stayed_down() == {"n1": "n1 ended"}
    assert deaths.unexpected() == ["n2 ended"]


def test_second_start_that_succeeds() -> None:
    deaths = Deaths()
    deaths.strike(["n1"])
    deaths.add("n1", "ended")
    deaths.recovered(["n1"])
    assert (deaths.stayed_down(), len(deaths.notes)) == ({}, 1)
    deaths.add("n1", "ended later")
    assert deaths.unexpected() == ["ended later"]
