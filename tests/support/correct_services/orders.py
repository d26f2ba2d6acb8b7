"""Takes orders, and charges them through an outbox. `python orders.py` creates the tables."""

import asyncio
import logging
import os
from contextlib import asynccontextmanager

import httpx
from fastapi import FastAPI
from sqlalchemy import delete, select
from sqlalchemy.dialects.postgresql import insert
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

engine = create_async_engine(
    os.environ["DATABASE_URL"], pool_timeout=3, connect_args={"timeout": 3, "command_timeout": 3}
)
sessions = async_sessionmaker(engine)
provider = httpx.AsyncClient(base_url=f"http://{os.environ['PROVIDER']}", timeout=3, verify=False)


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[str] = mapped_column(primary_key=True)


class Unpaid(Base):
    __tablename__ = "outbox"
    id: Mapped[str] = mapped_column(primary_key=True)


async def send_batch() -> None:
    async with sessions() as session:
        ids = (await session.scalars(select(Unpaid.id).order_by(Unpaid.id).limit(20))).all()
    if not ids:
        await asyncio.sleep(0.5)
        return
    for id in ids:
        (await provider.post(f"/{id}")).raise_for_status()
    async with sessions.begin() as session:
        await session.execute(delete(Unpaid).where(Unpaid.id.in_(ids)))


async def relay() -> None:
    while True:
        try:
            await send_batch()
        except Exception as error:
            logging.warning("the outbox will be sent again: %r", error)
            await asyncio.sleep(0.5)


@asynccontextmanager
async def lifespan(_):
    task = asyncio.create_task(relay())
    yield
    task.cancel()


app = FastAPI(lifespan=lifespan)


@app.get("/health")
async def health():
    async with sessions() as session:
        await session.execute(select(1))


@app.put("/orders/{id}")
async def order(id: str):
    async with sessions.begin() as session:
        if await session.scalar(insert(Order).values(id=id).on_conflict_do_nothing().returning(Order.id)):
            session.add(Unpaid(id=id))


@app.get("/orders")
async def orders():
    async with sessions() as session:
        return (await session.scalars(select(Order.id))).all()


@app.get("/charges")
async def charges():
    return (await provider.get("/")).raise_for_status().json()


async def migrate() -> None:
    async with engine.begin() as connection:
        await connection.run_sync(Base.metadata.create_all)
    await engine.dispose()


if __name__ == "__main__":
    asyncio.run(migrate())
