"""Which request of the base stands for a present one."""

import pytest

from stormcellar.harness.races.model.operations import Operation, RequestId, Suite
from stormcellar.harness.races.planning.counterparts import counterpart, same_operation


def request(test, route, status=200, writes=True):
    tables = frozenset({"accounts"} if writes else ())
    return Operation(RequestId(test, "call", "POST", 0), route, status, "same statements", changes=tables)


PRESENT, OTHER = request("test_take", "/take"), request("test_bonus", "/bonus")


@pytest.mark.parametrize(
    ("status", "writes", "fits"), [(200, True, True), (200, False, False), (404, False, False)]
)
def test_present_test_must_fit(status, writes, fits):
    old = request("test_take", "/old", status, writes)
    assert same_operation(PRESENT, Suite(operations=[old])) == (old if fits else None)


@pytest.mark.parametrize(
    ("old", "fits"),
    [
        (request("test_take", "/renamed"), True),
        (request("test_renamed", "/take"), True),
        (request("test_take", "/bonus"), False),
        (request("test_deleted", "/deleted"), False),
    ],
)
def test_equal_statements_are_not_enough(old, fits):
    found = counterpart(PRESENT, Suite(operations=[PRESENT, OTHER]), Suite(operations=[old]), Suite())
    assert found == (old if fits else None)


@pytest.mark.parametrize(("test", "fits"), [("test_take", True), ("test_other", False)])
def test_served_request_needs_own_test(test, fits):
    """The base has answered the present test's request without writing anything."""
    old, first = request(test, "/take"), Suite(operations=[request("test_take", "/take", writes=False)])
    found = counterpart(PRESENT, Suite(operations=[PRESENT]), Suite(operations=[old]), first)
    assert found == (old if fits else None)
