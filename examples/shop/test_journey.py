import sys
from pathlib import Path
import httpx
from stormcellar import Postgres, Redis, Service, journey


@journey
def buy_the_last_book(node):
    for id in range(4):
        httpx.post(f"{node.url}/orders/{id}", params={"item": "book"})
    httpx.get(f"{node.url}/items")


def test_orders(chaos_run):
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
    chaos_run(shop, buy_the_last_book)
