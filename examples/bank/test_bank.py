import asyncio, sys, httpx
from fastapi import FastAPI

from stormcellar import Service

app, balances, client = FastAPI(), {}, httpx.Client()


@app.get("/{account}")
async def read_balance(account: str):
    return balances.get(account, 0)


@app.post("/{account}")
async def deposit(account: str, amount: int):
    balance = balances.get(account, 0)
    await asyncio.sleep(0.001)  # stands for a request to another service
    balances[account] = balance + amount


def read(node, key):
    return client.get(f"{node.url}/{key}").json()


def add(node, key, amount):
    client.post(f"{node.url}/{key}?amount={amount}").raise_for_status()


def test_no_deposit_is_lost(chaos_run):
    uvicorn = [sys.executable, "-m", "uvicorn", "test_bank:app", "--host", "{host}", "--port", "{port}"]
    bank = Service(uvicorn, nodes=1)
    chaos_run(bank, {"read": read, "add": add}, model="counter", faults=["pause"])
