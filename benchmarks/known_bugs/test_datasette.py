"""Writes to a database that Datasette serves."""

import sqlite3
from pathlib import Path

from datasette.app import Datasette

from stormcellar import Scenario, invariant, operation


class Notes(Scenario):
    def __init__(self, data):
        if not (file := Path(data, "notes.db")).exists():
            sqlite3.connect(file).execute("CREATE TABLE notes (id)").connection.close()
        self.datasette = Datasette([file])
        self.db = self.datasette.get_database("notes")

    async def __aenter__(self):
        await self.datasette.invoke_startup()
        await self.db.table_names()  # as `datasette serve` does before it listens

    async def __aexit__(self, *error):
        pass

    @operation
    async def write(self, id):
        await self.db.execute_write("INSERT INTO notes VALUES (?)", [id])

    @invariant
    async def notes_are_kept(self, history):
        kept = [id for (id,) in await self.db.execute("SELECT id FROM notes")]
        for write in history.ok("write"):
            assert write.id in kept


def test_writes_survive_crashes(chaos_run):
    chaos_run(Notes)
