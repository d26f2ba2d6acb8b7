"""A server that keeps the history of chats in the SQLAlchemy sessions of the OpenAI Agents SDK."""

import asyncio
import os

from agents.extensions.memory import SQLAlchemySession
from fastapi import FastAPI, HTTPException
from sqlalchemy.ext.asyncio import create_async_engine

app = FastAPI()
engine = create_async_engine(os.environ["DATABASE_URL"], pool_pre_ping=True)


@app.post("/chats/{chat}/messages", status_code=201)
async def add(chat: str, message: dict):
    await SQLAlchemySession(chat, engine=engine).add_items([message])


@app.get("/chats/{chat}/messages")
async def read(chat: str):
    return await SQLAlchemySession(chat, engine=engine).get_items()


@app.post("/chats/{chat}/undo")
async def undo(chat: str):
    if message := await SQLAlchemySession(chat, engine=engine).pop_item():
        return message
    raise HTTPException(404, "The chat is empty.")


@app.delete("/chats/{chat}", status_code=204)
async def clear(chat: str):
    await SQLAlchemySession(chat, engine=engine).clear_session()


async def create_tables():
    await SQLAlchemySession("set-up", engine=engine, create_tables=True).get_items()
    await engine.dispose()


if __name__ == "__main__":
    asyncio.run(create_tables())
