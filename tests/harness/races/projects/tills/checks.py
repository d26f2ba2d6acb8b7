"""The fixture creates its database with a driver, and migrates it in a subprocess."""

import asyncio
import os
import subprocess
import sys
import threading
from contextlib import suppress

import asyncpg
import psycopg
import pytest
from flask import Flask
from sqlalchemy import create_engine, text
from sqlalchemy.exc import IntegrityError

SERVER, DATABASE = os.environ["SERVER"], os.environ["DATABASE"]
URL = f"postgresql://{SERVER}/{DATABASE}"
engine = create_engine(f"postgresql+psycopg://{SERVER}/{DATABASE}")
app = Flask(__name__)


async def create_if_missing():
    admin = await asyncpg.connect(f"postgresql://{SERVER}/postgres")
    if not await admin.fetchval("SELECT 1 FROM pg_database WHERE datname = $1", DATABASE):
        await admin.execute(f"CREATE DATABASE {DATABASE} OWNER teller TEMPLATE template0")
    await admin.close()


@pytest.fixture(scope="session", autouse=True)
def migrated():
    asyncio.run(create_if_missing())
    subprocess.run([sys.executable, "migrate.py", URL], check=True)
    with engine.begin() as connection:
        connection.execute(text("INSERT INTO tills (cents) VALUES (0) ON CONFLICT DO NOTHING"))


def add_atomically():
    with engine.begin() as connection:
        connection.execute(text("UPDATE tills SET cents = cents + 1"))
    return ""


def write_without_orm():
    with suppress(psycopg.Error), psycopg.connect(URL) as connection:
        connection.execute("UPDATE migrations SET n = n + 1")


@app.post("/careless")
def careless():
    with engine.begin() as connection:
        cents = connection.scalar(text("SELECT cents FROM tills WHERE id = 1"))
        connection.execute(text("UPDATE tills SET cents = :new WHERE id = 1"), {"new": cents + 1})
    return ""


@app.post("/logged")
def logged():
    write_without_orm()
    return add_atomically()


@app.post("/later")
def later():
    if threading.current_thread() is not threading.main_thread():  # only in a replay
        write_without_orm()
    return add_atomically()


@app.post("/opening")
def opening():
    with suppress(IntegrityError), engine.begin() as connection:
        if not connection.scalar(text("SELECT 1 FROM tills WHERE cents = 100")):
            connection.execute(text("INSERT INTO tills (cents) VALUES (100)"))
    return ""


@pytest.mark.parametrize("path", ["careless", "logged", "later", "opening"])
def test_view(path):
    assert app.test_client().post(f"/{path}").status_code == 200
