"""Exceptions for a missing key: a read found no value, and a delete or a cas changed nothing."""

from enum import Enum
from urllib.error import HTTPError

import pytest
import trio

from stormcellar.checkers.history import Op
from stormcellar.checkers.models import MODELS
from stormcellar.checkers.stats import client_exceptions
from stormcellar.harness.api.plugin import Node
from stormcellar.harness.core.interfaces.calls import Refused
from stormcellar.harness.core.runner.operation import perform
from stormcellar.harness.definitions.database.function_session import FunctionSession
from stormcellar.harness.one_run.assembly.client_functions import Functions


class StatusCode(Enum):
    NOT_FOUND = (5, "not found")
    UNAVAILABLE = (14, "unavailable")


def library(name, base=Exception, **attributes):
    """The exception of a library, by its name."""
    return type(name, (base,), {"__module__": "lib.errors", **attributes})


def http(status):
    return HTTPError("http://n1/k", status, "status", {}, None)


def completion(f, client, value=None, model="register"):
    work = Functions({f: client}, MODELS[model](), None)
    session = FunctionSession(Node("n1", "127.0.0.1", 1), {f: client}, pytest.fail)
    return trio.run(perform, work, session, Op(process=1, f=f, key="k7", value=value), 5.0)


def raising(error, cause=None):
    def client(*arguments):
        raise error from cause

    return client


def refusing(error, refusal):
    """The client that older notes recommended."""

    def client(*arguments):
        try:
            raise error
        except type(error):
            raise refusal from None

    return client


@pytest.mark.parametrize(
    "client",
    [
        raising(http(404)),
        raising(http(410)),
        raising(library("HTTPStatusError", response=library("Response", status_code=404))("404")),
        raising(library("RpcError", code=lambda self: StatusCode.NOT_FOUND)("no such key")),
        raising(library("ClientError", response={"ResponseMetadata": {"HTTPStatusCode": 404}})("NoSuchKey")),
        raising(library("NoSuchKey")("k7")),
        raising(library("KeyNotFoundError")("nats")),
        raising(library("NotFound")("k7")),
        raising(library("DocumentNotFoundException", library("CouchbaseException"))("k7")),
        raising(library("NoNodeError")()),
        raising(KeyError("k7")),
        raising(RuntimeError("cannot read"), http(404)),
        refusing(http(404), Refused()),
        refusing(http(404), Refused("no value yet")),
        raising(Refused("404")),
        raising(Refused("not found")),
    ],
)
def test_read_of_missing_key_finds_none(client):
    done = completion("read", client)
    assert (done.type, done.value) == ("ok", None)
    (noted,) = client_exceptions([done])
    assert (noted.no_value, noted.refusal, noted.operations) == (True, False, {"read": 1})


@pytest.mark.parametrize(
    "client",
    [
        raising(http(403)),
        raising(http(503)),
        raising(library("RpcError", code=lambda self: StatusCode.UNAVAILABLE)("no route")),
        raising(library("ServerNotFoundError")("n1")),
        raising(FileNotFoundError(2, "No such file or directory")),
        raising(KeyError("value")),
        refusing(http(409), Refused()),
        raising(Refused("leader not found")),
        raising(Refused()),
    ],
)
def test_other_errors_of_read_show_nothing(client):
    assert completion("read", client).type == "fail"


@pytest.mark.parametrize(
    ("f", "value", "model"), [("delete", None, "kv"), ("cas", [1, 2], "kv"), ("remove", 3, "set")]
)
def test_change_of_missing_key_has_no_effect(f, value, model):
    done = completion(f, raising(http(404)), value, model)
    assert done.type == "fail"
    assert done.error.startswith("not-found: ")
    assert client_exceptions([done]) == []


def test_write_that_ends_in_404_is_unknown():
    assert completion("write", raising(http(404)), 3).type == "info"


def test_contains_of_missing_key_is_false():
    assert completion("contains", raising(http(404)), [3, None], "set").value == [3, False]


def test_dequeue_of_missing_queue_finds_it_empty():
    done = completion("dequeue", raising(http(404)), None, "fifo-queue")
    assert (done.type, done.value) == ("ok", None)
