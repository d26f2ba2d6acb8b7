import sys
from pathlib import Path

import httpx

from stormcellar import Fake, Postgres, Service, journey


def charge(request):
    return 201, {"invoice": request.json()["invoice"], "paid": True}


@journey
def pay_an_invoice(node, set_up):
    ann = httpx.Client(base_url=node.url)
    with set_up:
        user = {"email": "ann@example.com", "password": "secret"}
        ann.post("/users", json=user).raise_for_status()
        token = ann.post("/token", json=user).json()["access_token"]
        ann.headers["Authorization"] = f"Bearer {token}"
    ann.put("/invoices/7/payment").raise_for_status()


def test_invoices(chaos_run):
    api = Service(
        {
            "app": [sys.executable, "-m", "uvicorn", "invoices:app", "--host={host}", "--port={port}"],
            "db": Postgres(driver="asyncpg"),
        },
        fakes={"provider": Fake(charge)},
        env={"DATABASE_URL": "{db_url}", "PAYMENTS_URL": "{provider_url}"},
        prepare={"app": [sys.executable, "invoices.py"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(api, pay_an_invoice)
