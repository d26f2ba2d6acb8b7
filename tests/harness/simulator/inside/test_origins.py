"""The line of the application is found, also if a framework sends from a task or a thread of its own."""

import asyncio
import sys
import threading

import pytest
from asgiref.sync import sync_to_async

from stormcellar.harness.simulator.inside.origins import origins

FRAMEWORK = """
async def directly():
    return origins()

async def in_task():
    return await asyncio.wait_for(asyncio.shield(directly()), 60)

async def in_thread(run):
    waits = threading.Event()
    asyncio.get_running_loop().call_later(0, asyncio.get_running_loop().call_later, 0, waits.set)
    return await run(lambda: waits.wait(60) and origins())
"""
framework = {"__name__": "django.fake", "asyncio": asyncio, "threading": threading, "origins": origins}
exec(compile(FRAMEWORK, "django/fake.py", "exec"), framework)  # noqa: S102 -- frames of another module


@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        ("directly", ()),
        ("in_task", ()),
        ("in_thread", (asyncio.to_thread,)),
        ("in_thread", (lambda work: sync_to_async(work)(),)),
    ],
)
def test_awaiting_line_is_found(name, arguments):
    async def view():
        return await framework[name](*arguments), sys._getframe().f_lineno

    found, line = asyncio.run(view())
    assert found[0] == (__file__, line, "view")


def test_frameworks_own_request_has_none():
    assert asyncio.run(framework["in_task"]()) == ()
