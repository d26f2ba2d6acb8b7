"""An agent that books tables. It asks for the time, and is done once it has an answer."""

import asyncio
import os

from a2a.server.agent_execution import AgentExecutor
from a2a.server.apps import A2AFastAPIApplication
from a2a.server.request_handlers import DefaultRequestHandler
from a2a.server.tasks import DatabaseTaskStore, TaskUpdater
from a2a.types import AgentCapabilities, AgentCard
from a2a.utils import new_task
from sqlalchemy.ext.asyncio import create_async_engine


class Booking(AgentExecutor):
    async def execute(self, context, event_queue):
        updater = TaskUpdater(event_queue, context.task_id, context.context_id)
        if context.current_task:
            await updater.complete()
        else:
            await event_queue.enqueue_event(new_task(context.message))
            await updater.requires_input(final=True)

    async def cancel(self, context, event_queue):
        await TaskUpdater(event_queue, context.task_id, context.context_id).cancel()


card = AgentCard(
    name="Booking",
    description="Books a table.",
    url="http://booking.example/",
    version="1",
    capabilities=AgentCapabilities(),
    default_input_modes=["text"],
    default_output_modes=["text"],
    skills=[],
)
engine = create_async_engine(os.environ["DATABASE_URL"], pool_pre_ping=True)
store = DatabaseTaskStore(engine, create_table=__name__ == "__main__")
app = A2AFastAPIApplication(card, DefaultRequestHandler(Booking(), store)).build()

if __name__ == "__main__":
    asyncio.run(store.initialize())
