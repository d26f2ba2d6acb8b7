"""FastAPI with asynchronous SQLAlchemy on the database at URL. Only /careless loses updates."""

import asyncio
import os
from typing import Annotated

import httpx
import pytest
from fastapi import Depends, FastAPI
from sqlalchemy import update
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column


class Base(DeclarativeBase):
    pass


class Wallet(Base):
    __tablename__ = "wallets"
    id: Mapped[int] = mapped_column(primary_key=True)
    cents: Mapped[int] = mapped_column(default=0)


app = FastAPI()


def get_session():
    raise RuntimeError("the tests must override this")


@app.post("/careless")
async def careless(session: Annotated[AsyncSession, Depends(get_session)]):
    (await session.get(Wallet, 1)).cents += 1
    await session.commit()


@app.post("/careful")
async def careful(session: Annotated[AsyncSession, Depends(get_session)]):
    await session.execute(update(Wallet).values(cents=Wallet.cents + 1))
    await session.commit()


async def send(path):
    engine = create_async_engine(os.environ["URL"])
    async with engine.begin() as connection:
        await connection.run_sync(Base.metadata.create_all)
    async with engine.connect() as connection:
        await connection.begin()
        async with AsyncSession(connection) as session:
            session.add(Wallet(id=1))
            await session.commit()
            app.dependency_overrides[get_session] = lambda: session
            response = await httpx.AsyncClient(transport=httpx.ASGITransport(app)).post(f"http://app{path}")
    await engine.dispose()
    return response


@pytest.mark.parametrize("path", ["/careless", "/careful"])
def test_top_up(path):
    assert asyncio.run(send(path)).is_success
