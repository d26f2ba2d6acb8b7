"""The nodes and the scenario of each correct service."""

import sys
from pathlib import Path

import httpx

from stormcellar import Postgres, Redis, Refused, Scenario, Service, eventually, invariant, operation

HERE, PYTHON = Path(__file__).parent, sys.executable
GUNICORN = (PYTHON, "-m", "gunicorn", "--bind", "{address}")
USERS = ("ann", "bob", "cy")
http = httpx.Client(timeout=5)


def fetch(url):
    return http.get(url).raise_for_status().json()


class Orders(Scenario):
    @operation(retry=True)
    def order(self, node, id):
        http.put(f"{node.url}/orders/{id}").raise_for_status()

    @invariant
    def orders_are_kept(self, node, history):
        assert set(fetch(f"{node.url}/orders")) >= {order.id for order in history.ok("order")}

    @eventually(within="30s")
    def each_order_is_charged_once(self, node):
        assert sorted(fetch(f"{node.url}/charges")) == sorted(fetch(f"{node.url}/orders"))


def orders():
    nodes = {
        "app": [PYTHON, "-m", "uvicorn", "orders:app", "--host", "{host}", "--port", "{port}"],
        "provider": [PYTHON, "provider.py", "{host}", "{port}", "{data}"],
        "db": Postgres(driver="asyncpg"),
    }
    env, prepare = {"DATABASE_URL": "{db_url}", "PROVIDER": "{provider}"}, {"app": [PYTHON, "orders.py"]}
    return Service(nodes, clients=["app"], env=env, prepare=prepare, ready="/health", cwd=HERE), Orders


class Wallets(Scenario):
    @operation
    def deposit(self, node, id, random):
        user = random.choice(USERS)
        token = http.post(f"{node.url}/tokens/{user}").raise_for_status().text
        response = http.put(f"{node.url}/deposits/{id}", headers={"Authorization": token})
        if response.status_code in (401, 409, 429):
            raise Refused(response.reason_phrase)
        response.raise_for_status()

    @invariant
    def refused_deposits_are_absent(self, node, history):
        assert self.deposits(node).isdisjoint(each.id for each in history.failed("deposit"))

    @eventually(within="20s")
    def no_deposit_is_lost(self, node, history):
        assert self.deposits(node) >= {each.id for each in history.ok("deposit")}

    def deposits(self, node):
        return {id for user in USERS for id in fetch(f"{node.url}/deposits/{user}")}


def wallet():
    nodes = {"app": [*GUNICORN, "--threads", "4", "wallet:app"], "cache": Redis()}
    return Service(nodes, env={"REDIS_URL": "{cache_url}"}, cwd=HERE), Wallets


class Reports(Scenario):
    @operation(retry=True)
    def ask(self, node, id):
        http.put(f"{node.url}/reports/{id}").raise_for_status()

    @eventually(within="2m")
    def each_report_is_written(self, node, history):
        written = fetch(f"{node.url}/reports")
        for each in history.ok("ask"):
            assert written.get(each.id), each


def reports():
    nodes = {
        "app": [*GUNICORN, "--workers", "2", "reports:application"],
        "worker": [PYTHON, "-m", "celery", "--app", "reports:celery", "worker", "--concurrency", "1"],
        "sweeper": [PYTHON, "reports.py", "sweep"],
        "db": Postgres(),
        "broker": Redis(),
    }
    env = {f"DB_{name.upper()}": f"{{db_{name}}}" for name in ("host", "port", "user", "password", "name")}
    env["REDIS_URL"] = "{broker_url}"
    prepare = {"app": [PYTHON, "reports.py", "migrate"]}
    return Service(nodes, env=env, prepare=prepare, supervised=["worker"], cwd=HERE), Reports
