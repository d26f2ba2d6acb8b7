"""Mistakes in scenarios, explained assertions, and the history that rules see."""

from functools import cache, wraps

import pytest

from stormcellar import History, Scenario, eventually, invariant, operation
from stormcellar.harness.definitions.scenario.assertions import explain, explain_helpers, explaining
from stormcellar.harness.definitions.scenario.declarations import declarations
from stormcellar.harness.definitions.scenario.history import Journal


def generating(self):
    yield


@pytest.mark.parametrize(
    ("declare", "reason"),
    [
        (lambda: operation(lambda self, *nodes: None), "it can ask for node"),
        (lambda: invariant(lambda self, id: None), "asks for 'id'"),
        (lambda: operation(retries=True), "no option retries"),
        (lambda: operation(weight=0), "greater than 0"),
        (lambda: operation(order="create")(lambda self: None), "no parameter 'order'"),
        (lambda: operation(invariant(lambda self: None)), "marked twice"),
        (lambda: eventually(within="soon"), "within: 'soon'"),
        (lambda: eventually("30s"), "give options by keyword"),
        (lambda: invariant(generating), "contains yield"),
        (lambda: declarations(Scenario), "has no operations"),
        (lambda: declarations(scenario(pay=operation(it="make")(lambda self, it: 0))), "not an @operation"),
        (lambda: declarations(scenario(pay=operation(it="pay")(lambda self, it: 0))), "can never run"),
    ],
)
def test_mistake_is_named(declare, reason):
    with pytest.raises((TypeError, ValueError), match=reason):
        declare()


def scenario(**methods):
    return type("Mine", (Scenario,), methods)


def explained(function, *arguments):
    with pytest.raises(AssertionError) as caught:
        explaining(function)(*arguments)
    return explain(caught.value).lines


def test_parts_are_evaluated_once():
    stock = [3, -1]

    def rule(limit):
        assert min(stock.pop(), 5) >= limit, "oversold"

    assert explained(rule, 0)[:5] == [
        '>   assert min(stock.pop(), 5) >= limit, "oversold"',
        "E   AssertionError: oversold",
        "E   assert -1 >= 0",
        "E    +  where -1 = min(stock.pop(), 5)",
        "E    +  where -1 = stock.pop()",
    ]
    assert stock == [3]


def test_skipped_part_has_no_value():
    def rule(pairs):
        for first, second in pairs:
            assert (first and second) or all(each for each in [0])

    assert "E   assert 0 and second or False" in explained(rule, [(1, 7), (0, 8)])


def test_helper_shows_values_at_failure():
    class Room:
        def visit(self, inside):
            try:
                assert len(inside) == 1
            finally:
                inside.clear()

    explain_helpers(Room, ())
    with pytest.raises(AssertionError) as caught:
        Room().visit(["reader", "writer"])
    assert "E    +  where ['reader', 'writer'] = inside" in explain(caught.value).lines


def test_function_without_source():
    namespace = {}
    exec("def rule(): assert 1 == 2, 'no'", namespace)  # noqa: S102
    assert "E   AssertionError: no" in explained(namespace["rule"])


@pytest.mark.parametrize(
    ("attempts", "outcome"),
    [
        ([("ok", False)], "ok"),
        ([("fail", False)], "fail"),
        ([("fail", True)], "info"),
        ([("fail", True), ("fail", False)], "fail"),
        ([("info", True), ("fail", False)], "info"),
        ([None, ("fail", False)], "info"),
        ([("info", True), ("ok", False)], "ok"),
        ([("ok", False), ("info", True)], "ok"),
    ],
)
def test_outcome_of_attempts(attempts, outcome):
    journal = Journal()
    for attempt in attempts:
        journal.begin("order", "1", 0, "n1")
        if attempt is not None:
            journal.end("1", attempt[0], None, attempt[1])
    (order,) = journal.since_now()()
    assert (order.outcome, order.attempts) == (outcome, len(attempts))


def test_later_operations_are_unknown():
    journal = Journal()
    journal.begin("order", "1", 0, "n1")
    history = History(journal.since_now(), ["order"])
    journal.end("1", "ok", None, False)
    journal.begin("order", "2", 0, "n1")
    assert (history.ok(), [each.id for each in history.unknown("order")]) == ([], ["1", "2"])
    with pytest.raises(ValueError, match="there is no operation 'oder'"):
        history.ok("oder")


def careless(function):
    return lambda *arguments, **keywords: function(*arguments, **keywords)


def careful(function):
    return wraps(function)(careless(function))


class Base(Scenario):
    @operation
    def work(self):
        pass

    @eventually(within="7s")
    def rule(self):
        pass


@pytest.mark.parametrize("hiding", [classmethod, staticmethod, property, cache, careless])
def test_hidden_rule_is_refused(hiding):
    class Hidden(Base):
        @hiding
        @invariant
        def other(self):
            pass

    with pytest.raises(ValueError, match=r"Hidden\.other .* would never be called"):
        declarations(Hidden)


def test_redefined_rule_is_refused():
    class Twice(Base):
        @invariant
        def other(self):
            pass

        @invariant
        def other(self):  # noqa: F811
            pass

    with pytest.raises(ValueError, match="would never be called"):
        declarations(Twice)


def test_wrapped_rule_is_kept():
    class Wrapped(Base):
        @careful
        @invariant
        def other(self, node):
            pass

    assert declarations(Wrapped)["other"].parameters == ("node",)


def test_override_inherits_the_mark():
    found = declarations(type("Mine", (Base,), {"rule": lambda self, history: None}))["rule"]
    assert (found.kind, found.within_s, found.parameters) == ("eventually", 7, ("history",))
    assert "rule" not in declarations(type("Mine", (Base,), {"rule": None}))
    with pytest.raises(ValueError, match="rule = None"):
        declarations(type("Mine", (Base,), {"rule": staticmethod(print)}))
