"""Tortoise ORM on SQLite, shared by tasks."""

from tortoise import Tortoise, fields
from tortoise.models import Model

from stormcellar import Scenario, invariant, operation


class Note(Model):
    text = fields.TextField()


class Notes(Scenario):
    def __init__(self, data):
        self.url = f"sqlite://{data}/db"

    async def __aenter__(self):
        await Tortoise.init(db_url=self.url, modules={"models": [__name__]})
        await Tortoise.generate_schemas()
        await Tortoise.get_connection("default").close()  # the first query has to connect

    async def __aexit__(self, *error):
        await Tortoise.close_connections()

    @operation
    async def write(self, id):
        await Note.create(text=id)

    @invariant
    async def notes_are_kept(self, history):
        kept = await Note.all().values_list("text", flat=True)
        for write in history.ok("write"):
            assert write.id in kept


def test_concurrent_queries_succeed(chaos_run):
    # A graceful restart closes the connection under running queries, which rightly raises the same error.
    chaos_run(Notes, forbid_errors=["ValueError"], skip_faults=["restart"])
