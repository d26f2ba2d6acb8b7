"""A worker that also recovers stalled jobs, as AsyncMQ's manual suggests for production."""

import anyio
from asyncmq.core.stalled import stalled_recovery_scheduler
from exports import queue


async def work():
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(queue.run)
        tasks.start_soon(stalled_recovery_scheduler)


anyio.run(work)
