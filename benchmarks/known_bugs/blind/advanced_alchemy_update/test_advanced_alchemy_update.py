"""A ticket is edited through Advanced Alchemy's service layer, with `with_for_update`."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Service, journey


@journey
def work_on_a_ticket(node):
    http = httpx.Client(base_url=node.url)
    ticket = {"title": "Printer", "owner": "ann", "state": "open"}
    url = f"/tickets/{http.post('/tickets', json=ticket).raise_for_status().json()['id']}"
    ticket["title"] = "The printer is out of paper"
    assert http.put(url, json=ticket).status_code == 200
    ticket["owner"] = "bob"
    assert http.put(url, json=ticket).status_code == 200
    assert http.patch(url, json={"state": "closed"}).status_code == 200
    assert http.get(url).json().items() >= {**ticket, "state": "closed"}.items()
    assert http.delete(url).status_code == 204
    assert http.patch(url, json={"state": "open"}).status_code == 404


def test_tickets(chaos_run):
    tracker = Service(
        {
            "app": [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}", "tickets:app"],
            "db": Postgres(driver="psycopg2"),
        },
        env={"DATABASE_URL": "{db_url}"},
        prepare={"app": [sys.executable, "tickets.py"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(tracker, work_on_a_ticket)
