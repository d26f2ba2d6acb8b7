"""Flows lease the slots of a concurrency limit from Prefect's server."""

import sys

import httpx
from stormcellar import Postgres, Service, journey

SERVER = [sys.executable, "-m", "uvicorn", "--factory", "prefect.server.api.server:create_app"]


@journey
def lease_a_slot(node):
    http = httpx.Client(base_url=f"{node.url}/api/v2/concurrency_limits")

    def acquire():
        return http.post("/increment-with-lease", json={"names": ["gpu"], "slots": 1, "lease_duration": 300})

    def renew(lease):
        return http.post(f"/leases/{lease}/renew", json={"lease_duration": 300})

    http.post("/", json={"name": "gpu", "limit": 1}).raise_for_status()
    lease = acquire().raise_for_status().json()["lease_id"]
    assert acquire().status_code == 423  # the only slot is taken
    renew(lease).raise_for_status()
    http.post("/decrement-with-lease", json={"lease_id": lease}).raise_for_status()
    assert renew(lease).is_client_error
    assert http.get("/gpu").json()["active_slots"] == 0


def test_prefect_leases(chaos_run):
    server = Service(
        {"app": [*SERVER, "--host", "{host}", "--port", "{port}"], "db": Postgres(driver="asyncpg")},
        env={
            "PREFECT_HOME": "{data}",
            "PREFECT_SERVER_DATABASE_CONNECTION_URL": "{db_url}",
            "PREFECT_SERVER_ANALYTICS_ENABLED": "false",
            "PREFECT_SERVER_UI_ENABLED": "false",
        },
        ready="/api/health",
        ready_s="2m",
    )
    chaos_run(server, lease_a_slot)
