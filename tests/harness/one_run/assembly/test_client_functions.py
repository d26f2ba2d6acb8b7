"""Client functions as operations: arguments, results and exceptions."""

import re
import sys
import threading
import time
from pathlib import Path
from urllib.error import URLError

import pytest
import trio

from stormcellar.checkers.history import Op
from stormcellar.checkers.models import MODELS, model_named
from stormcellar.harness.api.plugin import Node, Refused
from stormcellar.harness.core.generators import clients, mix, repeat
from stormcellar.harness.core.interfaces.calls import RETURNED_FALSE
from stormcellar.harness.core.runner.operation import perform
from stormcellar.harness.definitions.database.function_session import FunctionSession
from stormcellar.harness.one_run.assembly.client_functions import KNOWN, Functions, check_judgeable
from tests.support.simulate import endless, quick, simulate

GUIDE = (Path(__file__).resolve().parents[4] / "docs/reference/older-styles.md").read_text()
NODE = Node("n1", "127.0.0.1", 4001)


def outcome(f, function, value=None, timeout_s=5.0, model="register"):
    """The completion of one operation."""
    work = Functions({f: function}, model_named(model), None)
    op = Op(process=3, f=f, key="k1", value=value)
    done = trio.run(perform, work, FunctionSession(NODE, {f: function}, pytest.fail), op, timeout_s)
    return done.type, done.value, done.error


def test_read_returns_result_of_function():
    called = []
    assert outcome("read", lambda *words: called.append(words) or 7) == ("ok", 7, None)
    assert called == [(NODE, "k1")]


def test_write_ignores_result_of_function():
    called = []
    assert outcome("write", lambda *words: called.append(words), 5) == ("ok", 5, None)
    assert called == [(NODE, "k1", 5)]


def test_write_that_returns_false_is_done_and_marked():
    assert outcome("write", lambda *words: False, 7) == ("ok", 7, RETURNED_FALSE)


def test_cas_gets_both_values():
    called = []
    done = outcome("cas", lambda *words: called.append(words), [1, 2], model="cas-register")
    assert done == ("ok", [1, 2], None)
    assert called == [(NODE, "k1", 1, 2)]


def test_contains_records_element_and_result():
    called = []
    done = outcome("contains", lambda *words: called.append(words) or True, [4, None], model="set")
    assert done == ("ok", [4, True], None)
    assert called == [(NODE, "k1", 4)]


def test_counter_that_adds_same_amount():
    """The function gets no amount, but the history has it."""
    called = []
    assert outcome("add", lambda *words: called.append(words), 3, model="counter:3") == ("ok", 3, None)
    assert called == [(NODE, "k1")]
    work = Functions({"add": lambda node, key: None}, model_named("counter:3"), None)
    assert {op.value for op in quick(clients(work.generator(1)))} == {3}


def test_documented_models_and_arguments():
    """The manual's table has all models that need no generator, with all their operations."""
    rows = re.findall(r"^\| (`[^|]+`) \| (`[^|]+\)`) \|", GUIDE.partition("### Models")[2], re.MULTILINE)
    documented = {}
    for models, functions in rows:
        for model in re.findall("`(.+?)`", models):
            documented[model] = dict(re.findall(r"`([\w-]+)\((.*?)\)`", functions))
    for name, functions in documented.items():
        model = model_named(name)
        keyed = Functions(dict.fromkeys(functions, lambda *words: None), model, None)
        sent = {op.f: next(keyed.steps(op)).arguments for op in quick(clients(keyed.generator(1)))}
        assert {f: len(arguments) for f, arguments in sent.items()} == {
            f: len(arguments.split(", ")) if arguments else 0 for f, arguments in functions.items()
        }
    assert {"register", "counter:1", "mutex"} <= documented.keys()


def test_missing_counter_reads_as_zero():
    assert outcome("read", lambda node, key: None, model="counter") == ("ok", 0, None)


def test_async_function_runs_in_trio():
    async def read(node, key):
        await trio.lowlevel.checkpoint()
        return threading.current_thread() is threading.main_thread()

    assert outcome("read", read) == ("ok", True, None)


def refused(*words):
    raise Refused("quota")


def not_listening(*words):
    raise ConnectionRefusedError(111, "Connection refused")


def wrapped(*words):
    raise URLError(ConnectionRefusedError(111, "Connection refused"))


def chained(*words):
    try:
        not_listening()
    except ConnectionRefusedError as error:
        raise RuntimeError("all attempts failed") from error


def wrapped_in_arguments(*words):
    try:
        chained()
    except RuntimeError as error:
        raise LookupError(error)  # noqa: B904 (as `requests` does it)


def two_that_refuse(*words):
    try:
        not_listening()
    except ConnectionRefusedError:
        not_listening()


def refused_first_and_then_reset(*words):
    try:
        not_listening()
    except ConnectionRefusedError:
        reset()


def reset_first_and_then_refused(*words):
    try:
        reset()
    except ConnectionResetError:
        wrapped()


def reset(*words):
    raise ConnectionResetError(104, "Connection reset by peer")


def test_refused_operation_did_not_happen():
    assert outcome("write", refused, 5) == ("fail", 5, "quota")


@pytest.mark.parametrize("function", [not_listening, wrapped, chained, wrapped_in_arguments, two_that_refuse])
def test_unconnected_operation_did_not_happen(function):
    assert outcome("write", function, 5) == ("fail", 5, "n1 refuses connections")


def test_other_exception_makes_write_info():
    assert outcome("write", reset, 5) == (
        "info",
        5,
        "ConnectionResetError: [Errno 104] Connection reset by peer",
    )


@pytest.mark.parametrize("function", [refused_first_and_then_reset, reset_first_and_then_refused])
def test_refused_connection_after_earlier_attempt(function):
    assert outcome("write", function, 5)[0] == "info"


def test_exception_makes_read_fail():
    assert outcome("read", reset)[0] == "fail"


@pytest.mark.parametrize(
    ("f", "model"),
    [
        ("dequeue", "fifo-queue"),
        ("dequeue", "unordered-queue"),
        ("pop", "stack"),
        ("delete-min", "priority-queue"),
        ("fetch-and-increment", "counter"),
        ("acquire", "mutex"),
    ],
)
def test_exception_makes_removal_info(f, model):
    assert outcome(f, reset, model=model)[0] == "info"


def test_function_that_exceeds_timeout():
    done = threading.Event()
    began = time.monotonic()
    assert outcome("write", lambda *words: done.wait(30), 5, timeout_s=0.05)[0] == "info"
    assert time.monotonic() - began < 10
    done.set()


def test_coroutine_of_plain_function_is_awaited():
    async def read(node, key):
        await trio.lowlevel.checkpoint()
        return 7

    assert outcome("read", lambda node, key: read(node, key)) == ("ok", 7, None)


@pytest.mark.parametrize(("answer", "recorded"), [((1, 2), [1, 2]), ({3}, [3])])
def test_result_is_recorded_as_json(answer, recorded):
    assert outcome("read", lambda node, key: answer) == ("ok", recorded, None)


@pytest.mark.parametrize(
    ("function", "sentence"),
    [
        (
            lambda node, key: b"7",
            "a client function returned b'7', which JSON cannot represent: it is bytes",
        ),
        (
            lambda node, key: object,
            "a client function returned <class 'object'>, which JSON cannot represent",
        ),
        (lambda node, key: float("nan"), "a client function returned nan, which JSON cannot represent"),
        (lambda node, key: pytest.fail("no"), "a client function ended with Failed: no"),
        (lambda node, key: sys.exit(3), "a client function ended with SystemExit: 3"),
    ],
)
def test_fatal_client_error_is_reported(function, sentence):
    told = []
    work = Functions({"read": function}, None, None)
    session = FunctionSession(NODE, work.functions, told.append)
    done = trio.run(perform, work, session, Op(process=3, f="read", key="k1"), 5.0)
    assert done.type == "fail"
    assert len(told) == 1
    assert told[0].startswith(sentence)


def test_operations_must_match_model():
    with pytest.raises(ValueError, match="register has no operation 'raed'; it has delete, read, write"):
        Functions({"raed": print}, MODELS["register"](), None)


def test_unknown_operation_needs_generator():
    with pytest.raises(ValueError, match="'transfer' needs a generator"):
        Functions({"transfer": print}, None, None)
    Functions({"transfer": print}, None, endless("transfer"))


@pytest.mark.parametrize(
    ("function", "model", "f", "sentence"),
    [
        (7, "register", "read", "the operation 'read' is 7; it is a function of a node and a key"),
        (lambda node: 1, "register", "read", r"'read' is called with \(node, key\): too many positional"),
        (lambda node, key: 1, "register", "write", r"'write' is called with \(node, key, value\): too many"),
        (
            lambda *words: 1,
            "kv",
            "append",
            "'append' needs a generator, .*: the value of an append is a string",
        ),
        (
            lambda *words: 1,
            "owner-aware-mutex",
            "acquire",
            "'acquire' needs a generator, .* names the client",
        ),
    ],
)
def test_function_with_wrong_signature(function, model, f, sentence):
    with pytest.raises(ValueError, match=sentence):
        Functions({f: function}, model_named(model), None)


def test_operations_without_evidence_are_refused():
    with pytest.raises(ValueError, match="no violation could be found: read changes nothing"):
        check_judgeable({"read"})
    with pytest.raises(ValueError, match="no violation could be found: add, remove reads nothing"):
        check_judgeable({"add", "remove"})
    for fs in (
        {"read", "write"},
        {"cas"},
        {"acquire", "release"},
        {"fetch-and-increment"},
        {"add", "contains"},
    ):
        check_judgeable(fs)


def test_lock_result_is_not_its_holder():
    assert outcome("acquire", lambda node, key: "done", model="semaphore") == ("ok", None, None)
    assert outcome("dequeue", lambda node, key: 7, model="fifo-queue") == ("ok", 7, None)


def test_workload_without_operations():
    with pytest.raises(ValueError, match="no operations"):
        Functions({}, None, None)


def test_operations_have_unique_values():
    work = Functions({f: lambda *words: 1 for f in KNOWN}, None, None)
    history = simulate(clients(work.generator(1)), lambda op: (10, "ok"), ops_max=2000)
    asked = [op for op in history if op.type == "invoke"]
    assert {op.f for op in asked} == KNOWN
    written = [op.value for op in asked if op.f in ("write", "add", "enqueue")]
    assert len(set(written)) == len(written)


def final(fs, model=None, asking=None, ops=60):
    """The final operations after `ops` successful ones."""
    work = Functions(dict.fromkeys(fs, lambda *words: 1), model and MODELS[model](), asking)
    history = simulate(clients(work.generator(1)), lambda op: (10, "ok"), ops_max=ops)
    last = work.final_generator(history)
    return history, None if last is None else quick(clients(last), ops_max=500)


def test_final_reads_ask_for_every_key():
    history, last = final(("read", "write"), "register")
    assert {(op.f, op.key) for op in last} == {("read", op.key) for op in history}


def test_final_reads_ask_for_every_element():
    history, last = final(("add", "contains"), "set")
    added = {(op.key, op.value) for op in history if op.f == "add"}
    assert added <= {(op.key, op.value[0]) for op in last}


def test_queues_are_emptied_at_end():
    history, last = final(("dequeue", "enqueue"), "fifo-queue")
    assert {(op.f, op.key) for op in last} == {("dequeue", op.key) for op in history}


def test_final_operations_of_locks():
    history, last = final(("acquire", "release"), "mutex")
    assert {op.f for op in last} == {"acquire", "release"}
    assert {op.key for op in last} == {op.key for op in history}


def test_writing_generator_is_not_repeated():
    assert final(("transfer",), asking=endless("transfer"))[1] is None
    assert {op.f for op in final(("generate",), asking=repeat(Op(f="generate")))[1]} == {"generate"}
    asked = final(("read", "transfer"), asking=mix(endless("transfer"), repeat(Op(f="read")), seed=1))[1]
    assert [op.f for op in asked] == ["read"]
