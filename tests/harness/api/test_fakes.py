"""Fakes of outside services, in the simulator and beside real processes."""

import asyncio
import json
import pickle
import smtplib
import sys
from collections import Counter
from urllib.request import urlopen

import flask
import httpx
import pytest
import requests
from fastapi import FastAPI

from stormcellar import Fake, FakeSmtp, InvalidInput, Scenario, Service, invariant, operation, run, set_up
from tests.support.programs import checkout

pytestmark = [pytest.mark.real, pytest.mark.needs("linux"), pytest.mark.usefixtures("shared_imports")]
CALM = {"seed": 1, "time_limit": 0.3, "rate": 30, "faults": [], "concurrency": 2}
PLACES = pytest.mark.parametrize("cluster", ["sim", "local"])
HARD_CODED = ("https://api.pay.example", "smtp.example.com", "587")
PLACEHOLDERS = ("{pay_url}", "{mail_host}", "{mail_port}")


def charge(request):
    return 201, {"charged": request.json()["order"]}


def shop(addresses=PLACEHOLDERS, *flags, handler=charge, **more):
    words = [sys.executable, checkout.__file__, "{host}", "{port}", *addresses, *flags]
    fakes = {"pay": Fake(handler, hosts=["*.pay.example"]), "mail": FakeSmtp(hosts=["smtp.example.com"])}
    return Service(words, nodes=1, fakes=fakes | more)


class Orders(Scenario):
    @operation
    def order(self, node, id):
        with urlopen(f"{node.url}/{id}", b"", timeout=5) as response:
            assert json.load(response) == {"charged": id}

    @invariant
    def is_charged_once(self, pay, history):
        keyed = {each.headers.get("Idempotency-Key", at): each for at, each in enumerate(pay.received)}
        charges = Counter(each.json()["order"] for each in keyed.values())
        for order in history.ok("order"):
            assert charges[order.id] == 1

    @invariant
    def is_confirmed(self, mail, history):
        mails = {each.subject: (each.recipients, each.text) for each in mail.received}
        for order in history.ok("order"):
            assert mails[order.id] == (("ann@example.com",), "Thank you, Zoë\n")


@pytest.mark.parametrize(("cluster", "addresses"), [("sim", HARD_CODED), ("local", PLACEHOLDERS)])
@pytest.mark.parametrize(("flags", "status"), [((), "valid"), (("careless",), "invalid")])
def test_lost_response_shows_double_charge(cluster, addresses, flags, status):
    faults = {"faults": ["reset:response=0.7@pay"], "fault_interval": 0.3, "time_limit": 1.5}
    if (cluster, status) == ("local", "invalid"):
        faults |= {"stop_on_violation": True, "time_limit": 120}
    result = run(shop(addresses, *flags), Orders, cluster=cluster, **CALM | faults)
    assert result.status == status, result.text


def test_all_targets_include_fakes():
    faults = {"faults": ["slow:request=100/0.5@all", "kill:all"], "fault_interval": 0.5, "time_limit": 1.5}
    result = run(shop(), Orders, cluster="sim", **CALM | faults)
    struck = {entry.fault: entry.value["nodes"] for entry in result.ledger}
    assert struck == {"slow": ["n1", "pay", "mail"], "kill": ["n1"]}


@pytest.mark.parametrize("fault", ["kill:pay", "pause:n1+pay", "power:pay", "reset:request@pya"])
def test_fake_cannot_be_taken_down(fault):
    with pytest.raises(InvalidInput, match="must be one"):
        run(shop(), Orders, cluster="sim", faults=[fault])


def test_hard_coded_name_needs_simulator():
    with pytest.raises(InvalidInput, match=r"would reach the real service; .* \{pay_url\}"):
        run(shop(HARD_CODED), Orders, cluster="local")


@PLACES
def test_exception_of_fake_fails_run(cluster):
    service = shop(handler=lambda request: request.json()["amount"])
    result = run(service, Orders, cluster=cluster, min_operations=2, **CALM)
    assert result.status == "failed"
    assert result.failures[0].startswith("the fake pay raised KeyError: 'amount'")


wsgi, asgi = flask.Flask(__name__), FastAPI()


@wsgi.put("/files/<name>")
def store(name):
    return {"name": name, "size": len(flask.request.data), "tag": flask.request.args["tag"]}, 201


@asgi.post("/double")
async def double(numbers: list[int]):
    return [2 * number for number in numbers]


class Libraries(Orders):
    @set_up
    def with_requests(self, files):
        chunks = iter([b"x" * 100_000, b"y"])
        response = requests.put("https://files.example/files/a%20b?tag=1", data=chunks, timeout=5)
        assert (response.status_code, response.json()) == (201, {"name": "a b", "size": 100_001, "tag": "1"})
        (seen,) = files.received
        assert (seen.method, seen.path, seen.query, seen.status) == ("PUT", "/files/a b", {"tag": "1"}, 201)

    @set_up
    async def with_httpx(self):
        async with httpx.AsyncClient(base_url="https://maths.example:8443") as client:
            assert (await client.post("/double", json=[1, 2])).json() == [2, 4]
            assert (await client.head("/missing")).status_code == 404

    @set_up
    def with_blocking_httpx(self):
        with httpx.Client(base_url="https://maths.example") as client:
            assert client.post("/double", json=[1]).json() == [2]
            assert client.post("/double", json=[2]).json() == [4]

    @set_up
    async def with_asyncio(self):
        reader, writer = await asyncio.open_connection("hook", 443, ssl=True)
        writer.write(b"GET / HTTP/1.0\r\n\r\n")
        assert (await reader.read()).startswith(b"HTTP/1.1 200 OK")
        writer.close()
        await writer.wait_closed()

    @set_up
    def with_implicit_tls(self, mail):
        with smtplib.SMTP_SSL("smtp.example.com") as server:
            server.sendmail("a@example.com", ["b@example.com"], "Subject: hello\r\n\r\n")
        assert [(each.sender, each.subject) for each in mail.received] == [("a@example.com", "hello")]


def test_applications_answer_over_https():
    fakes = {"files": Fake(wsgi, hosts=["files.example"]), "maths": Fake(asgi, hosts=["maths.example"])}
    result = run(shop(**fakes, hook=Fake()), Libraries, cluster="sim", check_determinism=True, **CALM)
    assert result.valid, result.text


def test_real_tls_names_the_remedy():
    class Secure(Orders):
        @set_up
        def connect(self, pay):
            with pytest.raises(httpx.ConnectError):
                httpx.get(f"https://{pay.address}")

    result = run(shop(), Secure, cluster="local", **CALM)
    assert "began TLS with the fake pay, which only works in the simulator" in result.failures[0]


def test_application_is_found_beside_false_modules(monkeypatch):
    class LikeCffi:
        __slots__ = ()
        __class__ = type(sys)

    monkeypatch.setattr(sys, "modules", {"false": LikeCffi(), **sys.modules})
    assert pickle.loads(pickle.dumps(Fake(wsgi))).handler is wsgi
