"""Projects of Django that differ from the usual one."""

import sys
from types import SimpleNamespace

import pytest

from stormcellar.errors import InvalidInput
from stormcellar.harness.cluster.in_process import clients, for_django, views


def pretend(monkeypatch, version=(5, 2), **settings):
    conf = SimpleNamespace(settings=SimpleNamespace(configured=True, **settings))
    monkeypatch.setitem(sys.modules, "django", SimpleNamespace(VERSION=version))
    monkeypatch.setitem(sys.modules, "django.conf", conf)


def test_old_django_is_refused(monkeypatch):
    pretend(monkeypatch, (3, 2, 25))
    for_django.check_version()
    pretend(monkeypatch, (3, 1, 14))
    with pytest.raises(InvalidInput, match=r"Django 3\.2 or later, but this is 3\.1"):
        for_django.check_version()


def test_old_client_is_watched():
    """Django 2.2 has no asynchronous client, and must still get as far as its refusal."""

    class ClientHandler:
        def __call__(self, environ):
            return SimpleNamespace(status_code=200)

    usual = ClientHandler.__call__
    clients._hook_django(SimpleNamespace(ClientHandler=ClientHandler))
    assert ClientHandler.__call__ is not usual


def test_urls_may_come_from_tests(monkeypatch):
    pretend(monkeypatch, ROOT_URLCONF=None)
    monkeypatch.setattr(views, "_apps", {"": SimpleNamespace(load_middleware=None)})
    assert views.writing_views() == set()
