"""The settings of a SAQ worker whose task does not always succeed at once."""

import asyncio
import os

from saq import Queue


async def convert(context, *, failures):
    await asyncio.sleep(0.01)
    if context["job"].attempts <= failures:
        raise RuntimeError("the converter is busy")
    return "converted"


settings = {"queue": Queue.from_url(os.environ["DATABASE_URL"]), "functions": [convert]}


async def create_tables():
    await settings["queue"].connect()
    await settings["queue"].disconnect()


if __name__ == "__main__":
    asyncio.run(create_tables())
