"""Whether a plain function is reached without a lock, so that its races fail the run."""

from dataclasses import replace

import pytest

from stormcellar.harness.races.model.operations import Operation, Reach, RequestId, SentWrite, Suite
from stormcellar.harness.races.planning.callers import with_callers

MODELS = """
class Silo:
    def take(self):
        pass
"""
IMPORTS = """
from django.contrib.admin import ModelAdmin
from django.contrib.auth.decorators import login_required
from django.db import transaction
from django.db.transaction import atomic
from django.dispatch import receiver
from filelock import FileLock
from models import Silo
"""
FROM_VIEW = "\n@app.post('/grind')\ndef view():\n    grind()"
GRIND = "def grind():\n    silo.take()\n"
SERIALIZER = "class SiloSerializer(Serializer):\n    def update(self, silo):\n        silo.take()\n"
LOCKING_METHOD = "    def get_queryset(self):\n        return silos.select_for_update()\n"


def described(folder, source, *reaches, follows_write=True):
    """Each reach says whether `grind` had a lock when it called `take` in its second line."""
    (folder / "models.py").write_text(MODELS)
    (folder / "mill.py").write_text(source + IMPORTS)
    take, grind = (str(folder / "models.py"), 3, "take"), (str(folder / "mill.py"), 3, "grind")
    operation = Operation(RequestId("test", "call", "call test+1", 0), "call take", 290, "", function=take)
    seen = {Reach((grind, take), True, is_locked, follows_write=follows_write) for is_locked in reaches}
    [operation] = with_callers(Suite(operations=[operation], reaches=seen), folder)
    return operation


@pytest.mark.parametrize(
    "source",
    [
        "",
        "def grind():\n    silo.take()",
        "def grind():\n    silo.take()" + FROM_VIEW,
        "def grind():\n    silo.take()\n    Silo.objects.select_for_update()",
        "def grind():\n    'Takes no lock.'\n    block = clock()\n    silo.take()",
        "def grind():\n    if silo.is_locked: return 'locked'\n    silo.take()",
        "def lock(): ...\ndef grind():\n    lock()\n    silo.take()",
        "def grind():\n    with open(path), transaction.atomic():\n        silo.take()",
        "class Queue:\n    def take(self): ...\ndef grind():\n    x = Silo.objects.get()\n    x.take()",
        "def safe():\n    with lock:\n        silo.take()\ndef grind():\n    silo.take()",
        GRIND + "grind.short_description = 'Grind'\nclass SiloAdmin(ModelAdmin):\n    actions = [grind]",
        GRIND + "def seal():\n    lock()\nclass SiloAdmin(ModelAdmin):\n    actions = [seal, grind]",
        "getattr\nclass A(ModelAdmin):\n    actions = ['grind']\n    def grind(self):\n        silo.take()",
        GRIND + "urlpatterns = [path('grind', login_required(grind))]",
        GRIND + "if __name__ == '__main__':\n    grind()",
        GRIND + "STEPS = {'grind': grind}\n@shared_task\ndef work(name):\n    STEPS[name]()",
        "@receiver([filled])\n" + GRIND + "def fill():\n    signals.filled.send(None)",
        "@filled.connect\n" + GRIND + "def fill():\n    filled.send(None)",
        GRIND + "def ready():\n    filled.connect(grind)\ndef fill():\n    filled.send(None)",
        SERIALIZER + "class Mill(ModelViewSet):\n    serializer_class = SiloSerializer",
        SERIALIZER + "def view(data):\n    SiloSerializer(data).save()",
        "class A(ModelAdmin):\n    def response_change(self):\n        silo.take()\n        super().x()",
    ],
)
def test_caller_without_lock_is_shown(tmp_path, source):
    assert not described(tmp_path, source).is_helper


@pytest.mark.parametrize(
    "source",
    [
        "def grind():\n    Silo.objects.select_for_update().get().take()" + FROM_VIEW,
        "def grind():\n    session.get(Silo, 1, with_for_update=True).take()",
        "def fetch():\n    run('select 1 for update')\ndef grind():\n    fetch()\n    silo.take()",
        "Q = 'SELECT pg_advisory_lock(1)'\ndef grind():\n    run(Q)\n    silo.take()",
        "door = FileLock(path)\ndef grind():\n    with door as held:\n        silo.take()",
        "def grind():\n    with redis.lock('silo'):\n        silo.take()",
        "@advisory_lock('silo')\ndef grind():\n    silo.take()",
        "def fetch():\n    return run('FOR UPDATE')\ndef grind(silo=Depends(fetch)):\n    silo.take()",
        "def grind():\n    silo.take()\ndef outer():\n    with FileLock(path):\n        grind()",
        "def grind():\n    if jobs.filter(state='new').update(state='mine'):\n        silo.take()",
        "class Mill(View):\n    rows = silos.select_for_update()\n    def post(self):\n        silo.take()",
        "@receiver(post_save)\ndef grind():\n    silo.take()",
        "class Queue:\n    def take(self): ...\ndef grind():\n    thing.take()",
        GRIND + "class SiloAdmin(ModelAdmin):\n    actions = [grind]\n" + LOCKING_METHOD,
        GRIND + "STEPS = [grind]\ndef work():\n    step = STEPS[0]\n    with lock:\n        step()",
        "@receiver(filled)\n" + GRIND + "def fill():\n    with lock:\n        filled.send(None)",
        GRIND + "STEPS = {'grind': grind}\ndef is_known(name):\n    return name in STEPS",
        SERIALIZER + "class Silos(ListAPIView):\n    serializer_class = SiloSerializer",
        GRIND + "def ready():\n    post_save.connect(grind)",
        GRIND + "def ready():\n    event.listen(Silo, 'after_update', grind)",
        SERIALIZER + "class Mill(ModelViewSet):\n    serializer_class = SiloSerializer\n" + LOCKING_METHOD,
        SERIALIZER + "def view(data):\n    form = SiloSerializer(data)\n    with lock:\n        form.save()",
        "class Base:\n"
        + LOCKING_METHOD
        + "class Mill(Base, View):\n    def post(self):\n        silo.take()",
        "def grind():\n    silo.take(\n        sacks.select_for_update()\n    )",
        "def grind():\n    with lock:\n        getattr(silo, 'take')()",
    ],
)
def test_doubtful_helper_names_its_caller(tmp_path, source):
    operation = described(tmp_path, source)
    assert operation.is_helper
    assert "mill.py" in operation.callers


def test_stacks_decide_a_conditional_lock(tmp_path):
    source = "def grind():\n    if voucher: vouchers.select_for_update()\n    silo.take()"
    assert described(tmp_path, source, True).is_helper
    assert not described(tmp_path, source, True, False).is_helper


def test_stacks_decide_a_claim(tmp_path):
    source = "def grind():\n    if is_job and not jobs.update(state='mine'): return\n    silo.take()"
    assert described(tmp_path, source, False).is_helper
    assert not described(tmp_path, source, False, follows_write=False).is_helper


def test_unseen_lock_still_counts(tmp_path):
    assert described(tmp_path, "def grind():\n    with FileLock(path):\n        silo.take()", False).is_helper


def test_claim_needs_a_row(tmp_path):
    """The command has claimed other work before, but passes nothing on."""
    source = "def first():\n    return jobs.update(n=1)\ndef second(): ...\ndef main():\n    first()"
    source += "\n    second()"
    (tmp_path / "jobs.py").write_text(source)
    second = str(tmp_path / "jobs.py"), 3, "second"
    operation = Operation(
        RequestId("test", "call", "call test+1", 0), "call second", 290, "", function=second
    )
    assert not with_callers(Suite(operations=[operation]), tmp_path)[0].is_helper


def test_caller_lends_its_transaction(tmp_path):
    assert described(tmp_path, "@transaction.atomic\ndef grind():\n    silo.take()").has_atomic_caller
    assert not described(
        tmp_path, "def grind():\n    with atomic(): log()\n    silo.take()"
    ).has_atomic_caller


CREATING = "def build():\n    silo = Silo.objects.create()\n    silo.take()\n"


@pytest.mark.parametrize(
    ("source", "is_new"),
    [
        (CREATING, True),
        ("async def build():\n    silo = await Silo.objects.acreate()\n    await silo.take()", True),
        ("def build():\n    silo = Silo()\n    session.add(silo)\n    silo.take()", True),
        ("def build():\n    silo = Silo(7)\n    silo.take()", False),
        (CREATING + GRIND, False),
        (CREATING + "STEP = 'models.Silo.take'", False),
        (CREATING.replace("build()", "build(silo=None)"), False),
        (CREATING.replace("create()", "get_or_create()"), False),
        (CREATING.replace("silo.take()", "pool.map(silo.take, sacks)"), False),
        (CREATING.replace("silo.take()", "for silo in silos: silo.take()"), False),
    ],
)
def test_row_is_new_for_every_caller(tmp_path, source, is_new):
    operation = described(tmp_path, source)
    assert operation.new_rows == ({"Silo"} if is_new else set())
    assert not operation.is_helper


def test_setting_names_the_function(tmp_path):
    assert "mill.py:1" in described(tmp_path, "ON_LOGIN = 'farm.Silo.take'").callers
    assert "called by nothing" in described(tmp_path, "NOTE = 'What we take'").callers


AFTER_SAVE = "class SiloAdmin(ModelAdmin):\n    def response_change(self):\n        silo.take()\n"


@pytest.mark.parametrize(
    ("source", "follows_save"),
    [
        (AFTER_SAVE, True),
        (AFTER_SAVE + GRIND + FROM_VIEW, False),
        (AFTER_SAVE + "    def grind(self):\n        self.response_change()", False),
        (AFTER_SAVE.replace("response_change", "save_related"), False),
        (AFTER_SAVE.replace("response_change", "response_add"), False),
    ],
)
def test_admin_locks_by_saving(tmp_path, source, follows_save):
    operation = described(tmp_path, source)
    assert (operation.follows_admins_save, operation.has_atomic_caller) == (follows_save, follows_save)
    assert not operation.is_helper


@pytest.mark.parametrize(("block", "shows_no_lock"), [("atomic()", True), ("FileLock(path)", False)])
def test_source_shows_lock_of_partner(tmp_path, block, shows_no_lock):
    helper = described(tmp_path, f"def view():\n    with {block}:\n        row.save()\n{GRIND}", True)
    helper = replace(helper, function=(str(tmp_path / "unreadable.py"), 1, "take"))
    view = Operation(RequestId("test", "call", "POST", 0), "POST /view", 200, "")
    frames, updates = ((str(tmp_path / "mill.py"), 3, "view"),), (("rows", frozenset("ab")),)
    write = SentWrite(frames, "", frozenset(), 1, view.route, view.id, updates=updates)
    operations = with_callers(Suite(operations=[helper, view], writes=[write]), tmp_path)
    assert [operation.shows_no_lock for operation in operations] == [False, shows_no_lock]
