"""The line that is shown for a statement is not that of the application's own database helper."""

from stormcellar.harness.statements.helpers import skip_helpers
from stormcellar.harness.statements.step import Origin
from tests.support.steps import step

HELPER, COMMIT = Origin("db.py", 1, "execute"), Origin("db.py", 2, "execute")
VIEWS = [Origin("views.py", line, "order") for line in range(4)]


def sent(text, origin, *callers):
    made = step(text, "ok")
    made.origin, made.callers = origin, callers
    return made


def telling_origins(steps):
    skip_helpers(steps)
    return [each.origin for each in steps]


def test_helper_gives_way_to_its_caller():
    steps = [sent(f"SELECT a FROM {table}", HELPER, view) for table, view in zip("xyz", VIEWS, strict=False)]
    assert telling_origins([*steps, sent("COMMIT", COMMIT, VIEWS[3])]) == VIEWS


def test_shared_function_keeps_its_line():
    steps = [sent(f"DELETE FROM {table}", HELPER, view) for table in "xyz" for view in VIEWS]
    assert set(telling_origins([*steps, sent("SELECT 1", None)])) == {HELPER, None}


def test_statement_as_argument_shows_a_helper(tmp_path):
    file = tmp_path / "db.py"
    file.write_text("def one(sql):\n    db.execute(sql)\ndef stock(name):\n    db.execute(STOCK, name)\n")
    helper, query = Origin(str(file), 2, "one"), Origin(str(file), 4, "stock")
    steps = [sent("SELECT a FROM x", origin, VIEWS[0]) for origin in (helper, query)]
    assert telling_origins(steps) == [VIEWS[0], query]


def test_overridden_save_gives_way(tmp_path):
    file = tmp_path / "models.py"
    file.write_text("def save(self):\n    self.number = Order.objects.count()\n    super().save()\n")
    count, save = (Origin(str(file), line, "save") for line in (2, 3))
    steps = [sent("SELECT count(*) FROM x", count, VIEWS[0]), sent("UPDATE x SET n = 1", save, VIEWS[0])]
    assert telling_origins(steps) == [count, VIEWS[0]]
