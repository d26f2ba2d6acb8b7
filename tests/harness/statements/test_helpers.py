"""The line that is shown for a statement is not that of the application's own database helper."""

import pytest

from stormcellar.harness.statements.helpers import function_of, skip_helpers, stack_of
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


def test_commit_stays_with_its_statements(tmp_path):
    file = tmp_path / "worker.py"
    file.write_text("def work(db):\n    with db.transaction():\n        db.execute(PAY)\nwork(db)\n")
    block, pay = (Origin(str(file), line, "work") for line in (2, 3))
    start = Origin(str(file), 4, "<module>")
    steps = [sent("INSERT INTO payments SELECT 1", pay, start), sent("COMMIT", block, start)]
    assert telling_origins(steps) == [pay, block]


def test_overridden_save_gives_way(tmp_path):
    file = tmp_path / "models.py"
    file.write_text("def save(self):\n    self.number = Order.objects.count()\n    super().save()\n")
    count, save = (Origin(str(file), line, "save") for line in (2, 3))
    steps = [sent("SELECT count(*) FROM x", count, VIEWS[0]), sent("UPDATE x SET n = 1", save, VIEWS[0])]
    assert telling_origins(steps) == [count, VIEWS[0]]


LAYERS = '''
def view(request):
    return service(request.id)  # view

def service(id):
    item = ITEMS.find(id)  # service
    item.stock -= 1

def counted(execute, sql, params):
    counter.stock += 1
    return execute(sql, params)  # wrapper

class Repository:
    def find(self, key, order_by=None):
        """Reads from items."""
        for name, item in self.filters.items():
            query = query.where(self.model.deleted_at == None)
        return self.session.scalar(
            select(self.model).where(self.model.id == key).order_by(order_by)  # generic
        )

class Items(Repository):
    def in_stock(self):
        return self.session.scalars(select(Article))  # specific

def get_session():
    yield session
    session.commit()  # teardown
'''


def line_in(file, label):
    [number] = [at for at, text in enumerate(LAYERS.splitlines(), 1) if text.endswith(f"# {label}")]
    return Origin(str(file), number, label)


@pytest.mark.parametrize(
    ("text", "stack", "kept"),
    [
        ("SELECT stock FROM items ORDER BY id", "wrapper generic service view", "service view"),
        ("SELECT name, deleted_at FROM items", "wrapper generic view", "view"),
        ("SELECT n FROM items", "specific service view", "specific service view"),
        ("COMMIT", "generic view", "view"),
        ("UPDATE items SET stock = 1", "wrapper teardown", "teardown"),
        ("redis: GET stock", "wrapper service view", "service view"),
    ],
)
def test_generic_layers_give_way(tmp_path, text, stack, kept):
    (file := tmp_path / "app.py").write_text(LAYERS)
    made = sent(text, *[line_in(file, label) for label in stack.split()])
    skip_helpers([made])
    assert [line.function for line in stack_of(made)] == kept.split()


def test_function_has_package_and_class(tmp_path):
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/__init__.py").touch()
    (file := tmp_path / "shop/app.py").write_text(LAYERS)
    assert function_of(line_in(file, "specific")) == "shop.app.Items.in_stock"
