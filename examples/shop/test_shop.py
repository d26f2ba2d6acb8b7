import sys
from pathlib import Path

import httpx

from stormcellar import Postgres, Redis, Refused, Scenario, Service, eventually, invariant, operation

http = httpx.Client(timeout=1)


class Shop(Scenario):
    @operation(retry=True)
    def order(self, node, id):
        response = http.post(f"{node.url}/orders/{id}", params={"item": f"item{int(id) // 5}"})
        if response.status_code == 409:
            raise Refused("sold out")
        response.raise_for_status()

    @invariant
    def nothing_is_oversold(self, node):
        for item in http.get(f"{node.url}/items").raise_for_status().json():
            assert item["stock"] + item["sold"] == 3, item

    @eventually(within="20s")
    def each_order_is_paid_once(self, node, history):
        payments = http.get(f"{node.url}/payments").raise_for_status().json()
        for order in history.ok("order"):
            assert payments.count(order.id) == 1, order


def test_shop(chaos_run):
    shop = Service(
        {
            "app": [sys.executable, "-m", "uvicorn", "shop:app", "--host", "{host}", "--port", "{port}"],
            "worker": [sys.executable, "worker.py"],
            "db": Postgres(driver="psycopg"),
            "cache": Redis(),
        },
        env={"DATABASE_URL": "{db_url}", "REDIS_URL": "{cache_url}"},
        prepare={"app": [sys.executable, "migrate.py"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(shop, Shop)
