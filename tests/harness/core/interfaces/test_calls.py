"""Results of clients: success, failure, or something that could be either."""

import pickle

import pytest

from stormcellar.harness.core.interfaces.calls import AmbiguousResult, Answer, Call, Refused, Results


def outcomes(method, *returned, key="k"):
    """How each call ended: "ok", "refused" or "ambiguous"."""
    results, ended = Results(), []
    for value in returned:
        try:
            results.settled(Call(method, key), value)
            ended.append("ok")
        except Refused:
            ended.append("refused")
        except AmbiguousResult:
            ended.append("ambiguous")
    return ended


@pytest.mark.parametrize(("method", "error"), [("cas", "mismatch"), ("acquire", "held")])
@pytest.mark.parametrize("returned", [False, Answer(False, "n2"), Answer(False, None)])
def test_false_means_failure(method, error, returned):
    with pytest.raises(Refused, match=f"^{error}$"):
        Results().settled(Call(method, "k"), returned)


def test_answer_names_server():
    assert Results().settled(Call("read", "k"), Answer(False, "n2")) == Answer(False, "n2")
    assert Results().settled(Call("read", "k"), 0) == Answer(0, None)


@pytest.mark.parametrize(
    ("method", "returned"),
    [
        ("cas", (True, True)),
        ("cas", (None, None)),  # with `Refused`, or False, after a failure
        ("cas", ("done", {"swapped": 3})),
        ("cas", (None, 17, 25, None)),  # the value before
        ("acquire", (None, None)),
        ("acquire", (0, 1, 2, 3)),
        ("acquire", (5, 7, 7)),  # for the checker of locks to find
    ],
)
def test_successful_results(method, returned):
    assert outcomes(method, *returned) == ["ok"] * len(returned)


@pytest.mark.parametrize(
    ("method", "returned"),
    [
        ("cas", (None, True)),
        ("cas", (Answer(True, "n1"), Answer(None, "n1"))),
        ("cas", (1, 0)),
        ("cas", (None, b"OK")),
        ("acquire", (True, None)),
        ("acquire", (17, None)),
        ("acquire", (1, 0, 0, 1)),
    ],
)
def test_ambiguous_results(method, returned):
    *_, last = outcomes(method, *returned)
    assert last == "ambiguous"


def test_false_beside_none_is_no_contradiction():
    assert outcomes("cas", None, False, None) == ["ok", "refused", "ok"]


def test_call_unpacks_into_six_fields():
    call = Call("read", "x", value_size=100)
    assert [*call] == ["read", "x", (), "", (), 0]
    assert call._replace(key="y").value_size == pickle.loads(pickle.dumps(call)).value_size == 100
