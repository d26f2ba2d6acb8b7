import sys
from pathlib import Path

import httpx
from sqlalchemy import NullPool, text
from sqlalchemy.ext.asyncio import create_async_engine

from stormcellar import Fake, Postgres, Scenario, Service, invariant, operation, set_up_client


def charge(request):
    return 201, {"invoice": request.json()["invoice"], "paid": True}


class Invoices(Scenario):
    @set_up_client
    def log_in(self, node, client, number):
        client.http = httpx.Client(base_url=node.url, timeout=5)
        user = {"email": f"user{number}@example.com", "password": "secret"}
        client.http.post("/users", json=user).raise_for_status()
        token = client.http.post("/token", json=user).raise_for_status().json()["access_token"]
        client.http.headers["Authorization"] = f"Bearer {token}"

    @operation(retry=True)
    def pay(self, client, id):
        client.http.put(f"/invoices/{id}/payment").raise_for_status()

    @invariant
    def each_invoice_is_charged_once(self, payments, history):
        received = payments.received
        for payment in history.ok("pay"):
            calls = [call for call in received if call.json()["invoice"] == payment.id]
            charges = {call.headers.get("Idempotency-Key", place) for place, call in enumerate(calls)}
            assert len(charges) == 1, payment

    @invariant
    async def each_payment_is_recorded(self, db_url, history):
        async with create_async_engine(db_url, poolclass=NullPool).connect() as db:
            recorded = set(await db.scalars(text("select invoice from payments")))
        assert {payment.id for payment in history.ok("pay")} <= recorded


def test_invoices(chaos_run):
    api = Service(
        {
            "app": [sys.executable, "-m", "uvicorn", "invoices:app", "--host={host}", "--port={port}"],
            "db": Postgres(driver="asyncpg"),
        },
        fakes={"payments": Fake(charge)},
        env={"DATABASE_URL": "{db_url}", "PAYMENTS_URL": "{payments_url}"},
        prepare={"app": [sys.executable, "invoices.py"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(api, Invoices)
