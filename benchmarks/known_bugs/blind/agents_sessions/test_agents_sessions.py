"""The history of a chat is kept in a `SQLAlchemySession` of the OpenAI Agents SDK."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Service, journey


@journey
def have_a_chat(node):
    http = httpx.Client(base_url=node.url)
    question = {"role": "user", "content": "What is the capital of France?"}
    answer = {"role": "assistant", "content": "Paris."}
    assert http.post("/chats/ann/messages", json=question).status_code == 201
    assert http.post("/chats/ann/messages", json=answer).status_code == 201
    assert http.get("/chats/ann/messages").json() == [question, answer]
    assert http.post("/chats/ann/undo").json() == answer
    assert http.delete("/chats/ann").status_code == 204
    assert http.post("/chats/ann/undo").status_code == 404
    assert http.get("/chats/ann/messages").json() == []


def test_chats(chaos_run):
    chats = Service(
        {
            "app": [sys.executable, "-m", "uvicorn", "chats:app", "--host", "{host}", "--port", "{port}"],
            "db": Postgres(driver="asyncpg"),
        },
        env={"DATABASE_URL": "{db_url}", "OPENAI_AGENTS_DISABLE_TRACING": "1"},
        prepare={"app": [sys.executable, "chats.py"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(chats, have_a_chat)
