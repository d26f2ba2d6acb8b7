from __future__ import annotations

import ast
from textwrap import dedent

import pytest

from benchmarks.guards.listing import Guard, guards_in, guards_of, sample, with_probes, without

REMOVALS = [
    ("row lock", "Seat.objects.select_for_update(nowait=True).get(pk=1)", "Seat.objects.all().get(pk=1)"),
    ("row lock", "db.scalar(select(Seat).with_for_update(of=Seat))", "db.scalar(select(Seat))"),
    ("row lock", "db.get(Seat, 1, with_for_update=True)", "db.get(Seat, 1)"),
    ("row lock", "run('SELECT n FROM seats FOR UPDATE SKIP LOCKED')", "run('SELECT n FROM seats')"),
    ("F()", "seat.n = models.F('n') + F('step')", "seat.n = getattr(seat, 'n') + getattr(seat, 'step')"),
    ("F()", "seat.n = Seat.n + 1", "seat.n = seat.n + 1"),
    ("update_fields", "seat.save(using='a', update_fields=['n'])", "seat.save(using='a')"),
    ("except IntegrityError", "try: a()\nexcept IntegrityError: b()\nelse: c()", "a()\nc()"),
    (
        "except IntegrityError",
        "try: a()\nexcept exc.IntegrityError: b()\nfinally: c()",
        "try: a()\nfinally: c()",
    ),
    ("except IntegrityError", "try: a()\nexcept (IntegrityError, E): b()", "try: a()\nexcept (E,): b()"),
    (
        "except IntegrityError",
        "try: a()\nexcept IntegrityError: b()\nexcept E: c()",
        "try: a()\nexcept E: c()",
    ),
    ("except IntegrityError", "with suppress(IntegrityError): a()", "with suppress(): a()"),
]
NO_GUARDS = [
    "Seat.objects.filter(n__gt=F('limit')).update(n=0)",
    "Seat.objects.annotate(free=F('limit') - F('n')).order_by(F('free').desc())",
    "order = F('n').asc()",
    "Seat.objects.filter(pk=1).update(n=0)",
    "count = Seat.objects.filter(n=1).update(n=0)\nprint(count)",
    "if form.update(seat=1): pass",
    "db.get(Seat, 1, with_for_update=False)",
    "seat.n = Show.seats + 1",
    "def save(self, update_fields=None): super().save(update_fields=update_fields)",
    "def book():\n    'Uses SELECT ... FOR UPDATE'",
    "if db.execute(delete(Seat).where(Seat.n == 1)).rowcount: pass",
]
NOT_REMOVABLE = [
    "change = F('n') + 1",
    "Seat.objects.update_or_create(pk=1, defaults={'n': F('n') + 1})",
    "seat.n = Greatest(F('n') - 1, 0)",
    "async def book(): await seats.aupdate(n=F('n') + 1)",
    "values['n'] = Seat.n + 1",
    "insert(Seat).on_conflict_do_update(set_={'n': Seat.n + 1})",
    "def statement(): return update(Seat).values(n=Seat.n + 1)",
    "a = update(Seat)\na = a.where(Seat.n == 0)\nif db.execute(a).rowcount: pass",
]


@pytest.mark.parametrize(("kind", "before", "after"), REMOVALS)
def test_guard_is_removed(kind, before, after):
    (guard,) = guards_of("app.py", before)
    assert (guard.kind, guard.why_not_removable) == (kind, "")
    assert without(guard, before).strip() == ast.unparse(ast.parse(after))


@pytest.mark.parametrize("source", NO_GUARDS)
def test_other_code_is_not_listed(source):
    assert guards_of("app.py", source) == []


@pytest.mark.parametrize("source", NOT_REMOVABLE)
def test_unremovable_guard_is_listed(source):
    (guard,) = guards_of("app.py", source)
    assert guard.why_not_removable


def test_guards_of_one_line_differ():
    source = "if seats.filter(n__gt=0).update(n=F('n') - 1, sold=F('sold') + 1): pass"
    expression, condition = guards_of("app.py", source)
    assert (expression.name, expression.kind) == ("app.py:1#1", "F()")
    assert (condition.name, condition.kind) == ("app.py:1#2", "conditional update")
    assert without(expression, source) != without(condition, source)


def test_probe_precedes_only_its_branch():
    source = "if a: pass\nelif seats.select_for_update(): pass"
    expected = """
        if a:
            pass
        else:
            __import__('guard_probe').reach('app.py:2')
            if seats.select_for_update():
                pass
    """
    assert with_probes("app.py", source, {"app.py:2"}).strip() == dedent(expected).strip()


def test_only_production_code_is_listed(tmp_path):
    for name in ("shop/views.py", "shop/tests.py", "shop/migrations/a.py", "tests/a.py", "env/lib/a.py"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("seats.select_for_update()")
    (tmp_path / "env/pyvenv.cfg").touch()
    (tmp_path / "old.py").write_text("print 'seats'")
    listing = guards_in(tmp_path)
    assert [guard.name for guard in listing.guards] == ["shop/views.py:1"]
    assert listing.unreadable == ["old.py"]


def test_larger_sample_includes_smaller():
    guards = [Guard(f"app.py:{line}", "app.py", "row lock") for line in range(20)]
    small, large = sample(guards, 3, seed=1), sample(guards, 8, seed=1)
    assert len(small) == 3
    assert set(small) < set(large)
    assert large != sample(guards, 8, seed=2)
    assert sample(guards, None, seed=1) == guards
