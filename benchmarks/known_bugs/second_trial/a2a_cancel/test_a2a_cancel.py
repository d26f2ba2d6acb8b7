"""A client gives tasks to an agent that is served by the A2A SDK."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Service, journey


@journey
def book_tables(node):
    http = httpx.Client(base_url=node.url)

    def call(method, **params):
        return http.post("/", json={"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).json()

    def say(text, **task):
        message = {"role": "user", "messageId": text, "parts": [{"kind": "text", "text": text}], **task}
        return call("message/send", message=message)

    lunch = say("A table for lunch")["result"]
    assert say("At noon", taskId=lunch["id"], contextId=lunch["contextId"])["result"]
    assert "error" in call("tasks/cancel", id=lunch["id"])  # it is done
    assert call("tasks/get", id=lunch["id"])["result"]["status"]["state"] == "completed"
    dinner = say("A table for dinner")["result"]
    assert call("tasks/cancel", id=dinner["id"])["result"]["status"]["state"] == "canceled"
    assert "error" in say("At eight", taskId=dinner["id"], contextId=dinner["contextId"])


def test_a2a_cancel(chaos_run):
    agent = Service(
        {
            "app": [sys.executable, "-m", "uvicorn", "agent:app", "--host", "{host}", "--port", "{port}"],
            "db": Postgres(driver="asyncpg"),
        },
        env={"DATABASE_URL": "{db_url}"},
        prepare={"app": [sys.executable, "agent.py"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(agent, book_tables)
