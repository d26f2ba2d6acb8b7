"""An API with which customers pay invoices through a payment provider. Run this file to create its tables.

INVOICES_BUG=double leaves out the idempotency key, so the provider takes a repeated request for a new charge.
"""

import asyncio
import hashlib
import os
import secrets
from typing import Annotated

import httpx
from fastapi import Body, Depends, FastAPI, HTTPException
from fastapi.security import OAuth2PasswordBearer
from sqlalchemy import text
from sqlalchemy.ext.asyncio import create_async_engine

SENDS_KEY = os.environ.get("INVOICES_BUG") != "double"

app = FastAPI()
engine = create_async_engine(os.environ["DATABASE_URL"], pool_pre_ping=True)
provider = httpx.AsyncClient(base_url=os.environ["PAYMENTS_URL"], timeout=2)
Field = Annotated[str, Body()]


async def sql(statement, **values):
    """Runs a statement in a transaction of its own, and returns the first value of its result, if any."""
    async with engine.begin() as db:
        result = await db.execute(text(statement), values)
        return result.scalar() if result.returns_rows else None


def hashed(email, password):
    """A real application needs a much slower hash."""
    return hashlib.pbkdf2_hmac("sha256", password.encode(), email.encode(), 1).hex()


async def current_user(token: Annotated[str, Depends(OAuth2PasswordBearer("token"))]):
    if email := await sql("SELECT email FROM users WHERE token = :token", token=token):
        return email
    raise HTTPException(401)


@app.post("/users")
async def register(email: Field, password: Field):
    values = {"email": email, "hash": hashed(email, password), "token": secrets.token_hex()}
    await sql("INSERT INTO users VALUES (:email, :hash, :token)", **values)


@app.post("/token")
async def log_in(email: Field, password: Field):
    values = {"email": email, "hash": hashed(email, password)}
    if token := await sql("SELECT token FROM users WHERE email = :email AND hash = :hash", **values):
        return {"access_token": token}
    raise HTTPException(401)


@app.put("/invoices/{id}/payment")
async def pay(id: str, email: Annotated[str, Depends(current_user)]):
    if await sql("SELECT 1 FROM payments WHERE invoice = :id", id=id):
        return
    headers = {"Idempotency-Key": id} if SENDS_KEY else {}
    (await provider.post("/charges", json={"invoice": id}, headers=headers)).raise_for_status()
    await sql("INSERT INTO payments VALUES (:id, :email) ON CONFLICT DO NOTHING", id=id, email=email)


async def migrate():
    await sql("CREATE TABLE users (email text PRIMARY KEY, hash text, token text UNIQUE)")
    await sql("CREATE TABLE payments (invoice text PRIMARY KEY, email text REFERENCES users)")
    await engine.dispose()


if __name__ == "__main__":
    asyncio.run(migrate())
