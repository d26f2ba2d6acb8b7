"""django-axes locks a user out after three wrong passwords."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Service, journey

DJANGO = [sys.executable, "-m", "django"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]


@journey
def forget_the_password(node):
    def log_in(password):
        return httpx.post(f"{node.url}/login/", data={"username": "ann", "password": password}).status_code

    assert log_in("secret") == 200
    assert log_in("sekret") == 401
    assert log_in("Secret") == 401
    assert log_in("secret1") == 403  # locked out
    assert log_in("secret") == 403


def test_axes_failures(chaos_run):
    site = Service(
        {"app": [*GUNICORN, "django.core.wsgi:get_wsgi_application()"], "db": Postgres()},
        env={"DJANGO_SETTINGS_MODULE": "settings", "DATABASE_URL": "{db_url}"},
        prepare={"app": [[*DJANGO, "migrate"], [*DJANGO, "shell", "--command=import seed"]]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, forget_the_password)
