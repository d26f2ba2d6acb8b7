import inspect
import pickle

import pytest
from till import hazards
from till.models import Drawer, Receipt

OWN = [
    name
    for name, own in vars(hazards).items()
    if inspect.isfunction(own) and own.__module__ == "till.hazards"
]


@pytest.mark.parametrize("name", OWN)
def test_function(db, name, monkeypatch):
    if name.startswith("queue_faked"):
        monkeypatch.setattr(hazards.announce, "delay", fake := lambda key: None)
        monkeypatch.setattr(hazards.announce, "apply_async", [].append)
        assert hazards.announce.delay is fake
    drawer = Drawer.objects.create(name="left")
    Receipt.objects.create(drawer=drawer)
    getattr(hazards, name)(drawer.pk)


def test_watching_shows_nowhere(db, django_assert_num_queries):
    Drawer.objects.create()
    drawer = Drawer.objects.defer("tips").get()
    assert not set(vars(pickle.loads(pickle.dumps(drawer))._state)) - {
        "db",
        "adding",
        "fields_cache",
        "fetch_mode",
        "peers",
    }
    del drawer.cents
    with django_assert_num_queries(4):
        assert (drawer.cents, drawer.tips) == (0, 0)
        hazards.add(drawer.pk)
