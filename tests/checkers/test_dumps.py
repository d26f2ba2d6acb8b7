"""The checker of commands and dumps."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from stormcellar.checkers.dumps.check import Dumps
from stormcellar.checkers.dumps.comparison import Comparison, MayDiffer
from stormcellar.checkers.dumps.namespaces import namespaces_of
from stormcellar.checkers.dumps.trees import ABSENT, UNSUPPORTED, differences
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.kinds import each_kind

ONE, TWO = {"k1": {"count": 1}}, {"k1": {"count": 2}}
TREES = st.recursive(
    st.integers(0, 2),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from("ab"), inner),
)


def executed(outcome="ok", space="ns1", error=""):
    op = Op(process=0, f="execute", key=space, value={"moment": "before"})
    return [
        op,
        replace(op, type="info" if outcome == "unknown" else "ok", value=[["put k1", "put", outcome, error]]),
    ]


def dumped(look, *dumps, is_caught_up=True, until_s=1, space="ns1"):
    """Without any dumps, it times out."""
    value = {
        "dumps": {f"n{number}": dump for number, dump in enumerate(dumps, 1)},
        "is_caught_up": is_caught_up,
    }
    events = []
    for time_s in (0, until_s):
        op = Op(process=0, f="dump", key=space, value={"number": look, "limit_s": 60}, time=time_s * 10**9)
        events += [
            op,
            replace(op, type="ok", value=value) if dumps else replace(op, type="fail", error="timed out"),
        ]
    return events


def fault(f="kill"):
    return [Op(process=NEMESIS, type="info", f=f)] * 2


def outcome(history, **comparison):
    verdict = Dumps(Comparison(**comparison)).check(history)
    return [kind for each in each_kind(verdict) for kind in each.kinds] or verdict.status.value


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ([ONE], [ONE], "valid"),
        ([{}], [{}], "vacuous"),
        ([{"k1": UNSUPPORTED}], [{"k1": UNSUPPORTED}], "vacuous"),
        ([ONE], [{"k1": UNSUPPORTED}], ["changed *"]),
        ([ONE], [{}], ["lost *"]),
        ([{}], [ONE], ["gained *"]),
        ([{**ONE, "k2": 1}], [TWO], ["lost *", "changed */count"]),
        ([ONE, ONE], [ONE, TWO], ["changed */count"]),
        ([ONE, TWO], [TWO, TWO], ["replicas differ at */count"]),
        ([ONE, TWO], [{}, {}], ["lost *", "replicas differ at */count"]),
    ],
)
def test_dumps_around_a_kill(before, after, expected):
    assert outcome(executed() + dumped(1, *before) + fault() + dumped(2, *after)) == expected


@pytest.mark.parametrize(
    ("rule", "event", "expected"),
    [
        (MayDiffer("always"), "pause", "valid"),
        (MayDiffer("not durable", after=["kill"]), "kill", "valid"),
        (MayDiffer("not durable", after=["kill"]), "pause", ["changed */count"]),
        (MayDiffer("only leaders count", between_replicas=True), "kill", ["changed */count"]),
    ],
)
def test_exemption_holds_where_stated(rule, event, expected):
    history = executed() + dumped(1, ONE) + fault(event)
    assert outcome(history + dumped(2, TWO), may_differ={"*/count": rule}) == expected
    assert outcome(history + dumped(2, {}), may_differ={"*/count": rule}) == ["lost *"]


@pytest.mark.parametrize(
    ("before", "after"), [(True, 1), (1, 1.0), (0.0, -0.0), (False, 0), (2**70, 2.0**70)]
)
def test_type_of_value_counts(before, after):
    history = executed() + dumped(1, {"k1": [before]}) + fault()
    assert outcome(history + dumped(2, {"k1": [after]})) == ["changed */*"]


def test_only_lists_have_an_order():
    history = executed() + dumped(1, {"a": 1, "b": [1, 2]}) + fault()
    assert outcome(history + dumped(2, {"b": [1, 2], "a": 1})) == "valid"
    assert outcome(history + dumped(2, {"a": 1, "b": [2, 1]})) == ["changed b/*"]


@pytest.mark.parametrize("between_replicas", [False, True])
@pytest.mark.parametrize(
    ("before", "after", "allowed"),
    [
        (1, 2, ["grow"]),
        (2.5, 1.5, ["shrink"]),
        (["a", "c"], ["a", "b", "c"], ["grow"]),
        ({"a": "x"}, {}, ["shrink"]),
        (["a", "c"], ["c", "b", "a"], []),
        ({"a": "x"}, {"b": "x"}, []),
        (1, 2.0, []),
        (False, True, []),
        ("a", "b", []),
    ],
)
def test_exemption_keeps_its_direction(before, after, allowed, between_replicas):
    history = executed() + dumped(1, {"k1": before}) + fault() + dumped(2, {"k1": after})
    for only in ("grow", "shrink"):
        rule = MayDiffer("why", between_replicas=between_replicas, only=only)
        assert (outcome(history, may_differ={"k1": rule}) == "valid") == (only in allowed)


@pytest.mark.parametrize(("after", "expected"), [(99, "valid"), (7, "valid"), (6, ["changed *"])])
def test_slack_limits_the_other_direction(after, expected):
    history = executed() + dumped(1, {"k1": 10}) + fault() + dumped(2, {"k1": after})
    assert outcome(history, may_differ={"k1": MayDiffer("why", only="grow", slack=3)}) == expected


def test_direction_holds_for_each_replica():
    rules = {"*/count": MayDiffer("why", ["kill"], only="grow")}
    for before, expected in [(ONE, "valid"), (TWO, ["changed */count"])]:
        history = executed() + dumped(1, before, before) + fault() + dumped(2, TWO, ONE)
        assert outcome(history, may_differ=rules) == expected


@pytest.mark.parametrize(("has_exited", "expected"), [(True, ["changed */count"]), (False, "valid")])
def test_failed_stop_counts_as_kill(has_exited, expected):
    stop = [replace(op, value={"bit": has_exited}) for op in fault("stop")]
    history = executed() + dumped(1, ONE) + stop + dumped(2, TWO)
    assert outcome(history, may_differ={"*/count": MayDiffer("why", ["kill"])}) == expected


def test_only_used_exemptions_are_listed():
    comparison = Comparison({"*/count": MayDiffer("used"), "*/other": MayDiffer("unused")})
    verdict = Dumps(comparison).check(executed() + dumped(1, ONE) + fault() + dumped(2, TWO))
    assert verdict.details["coverage"]["exempted"] == {"*/count": "used"}
    assert "*/count (used)" in verdict.summary


@pytest.mark.parametrize(("until_s", "expected"), [(1, "unknown"), (60, ["replicas differ at */count"])])
def test_replicas_get_their_time(until_s, expected):
    assert outcome(executed() + dumped(1, ONE, TWO, is_caught_up=None, until_s=until_s)) == expected


def test_only_resting_data_must_stay():
    assert outcome(executed("unknown") + dumped(1, ONE) + fault() + dumped(2, TWO)) == "valid"
    assert outcome(executed() + dumped(1, ONE) + executed("refused") + dumped(2, TWO)) == "valid"
    assert outcome(executed("unknown") + dumped(1, ONE, {})) == ["replicas differ at *"]


def test_namespace_must_respond():
    silent = executed() + dumped(1, until_s=60)
    assert outcome(silent) == "unknown"
    assert outcome(silent + executed(space="ns2") + dumped(1, ONE, space="ns2")) == ["no response"]


def test_internal_error_is_a_finding():
    history = executed("internal", error="cache lookup failed for type 17") + dumped(1, ONE)
    assert outcome(history) == ["internal error (cache lookup failed for type N)"]


@given(TREES, TREES)
def test_differences_rebuild_the_other(one, other):
    root = {"root": one}
    for path, _, value in list(differences(root, {"root": other})):
        parent = root
        for key in path[:-1]:
            parent = parent[int(key) if isinstance(parent, list) else key]
        if value is ABSENT:
            del parent[path[-1]]
        else:
            parent[int(path[-1]) if isinstance(parent, list) else path[-1]] = value
    assert root["root"] == other


def test_return_is_no_second_finding():
    lost = executed() + dumped(1, ONE) + fault() + dumped(2, {}) + fault()
    assert outcome(lost + dumped(3, ONE)) == ["lost *"]
    assert outcome(lost + dumped(3, TWO)) == ["lost *", "gained *"]


def test_violation_has_whole_values():
    history = executed() + dumped(1, {"k1": "x" * 500}) + fault() + dumped(2, {})
    values = Dumps().check(history).details["values"]
    assert (values["expected"], values["actual"]) == (f'"{"x" * 500}"', None)


def sent(space, outcomes, moment="before", **batch):
    """A batch with the outcome of each command."""
    op = Op(process=int(space[2:]), f="execute", key=space, value={"moment": moment, **batch})
    value = [[command, "", result, ""] for command, result in outcomes.items()]
    return [op, replace(op, type="info" if "unknown" in outcomes.values() else "ok", value=value)]


def suspicions(history):
    return [each.symptom for each in namespaces_of(history, Comparison())["ns1"].suspicions]


def test_suspicions_are_noted():
    hanging = {"put k1": "ok", "copy k1": "unknown"}
    assert suspicions(sent("ns1", hanging)) == ["no result from copy"]
    assert suspicions(fault() + sent("ns1", hanging, "during")) == []
    assert suspicions(executed() + dumped(1, ONE, TWO, is_caught_up=None)) == ["unsettled"]
    broken = [replace(op, error=op.error and "exception: KeyError: 'count'") for op in dumped(2)]
    assert suspicions(executed() + dumped(1, ONE) + fault() + broken) == ["unreadable"]


@pytest.mark.parametrize(
    ("hangs", "copies", "expected"),
    [(1, 1, "valid"), (1, 2, "valid"), (2, 5, "valid"), (2, 2, ["no result from copy"])],
)
def test_hang_must_repeat(hangs, copies, expected):
    history = []
    for number in range(1, copies + 1):
        outcomes = {"put k1": "ok", "copy k1": "unknown" if number <= hangs else "ok"}
        history += sent(f"ns{number}", outcomes, commands=list(outcomes)) + dumped(
            1, ONE, space=f"ns{number}"
        )
    assert outcome(history) == expected


@pytest.mark.parametrize(
    ("recovered", "of_controls", "expected"),
    [
        ({"k1": [1], "k2": 1}, [[1]] * 10, "valid"),
        ({"k1": [1]}, [[1]] * 10, "valid"),  # the unfinished command names k2
        ({"k1": [7], "k2": 1}, [[1]] * 10, "valid"),  # it may be a time
        ({"k3": [1], "k2": 1}, [[1]] * 10, "valid"),  # its name may be random
        ({"k1": [], "k2": 1}, [[1]] * 9 + [[]], "valid"),
        ({"k1": [], "k2": 1}, [[1]] * 10, ["lost *"]),
        ({"k1": [], "k2": 1}, [[1]] * 3, "unknown"),
    ],
)
def test_controls_must_agree(recovered, of_controls, expected):
    history = fault() + sent("ns1", {"put k1": "ok", "redo k2": "unknown"}, "during") + dumped(1, recovered)
    for number, value in enumerate(of_controls, 2):
        for look, command in enumerate(["put k1", "redo k2"], 2):
            history += sent(f"ns{number}", {command: "ok"}, "during", control_of="ns1")
            history += dumped(look, {"k1": value, "k2": 1}, space=f"ns{number}")
    assert outcome(history) == expected
