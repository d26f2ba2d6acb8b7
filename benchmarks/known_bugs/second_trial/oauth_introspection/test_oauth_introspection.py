"""An API uses Django OAuth Toolkit to accept the tokens of an external OAuth server."""

import sys
from pathlib import Path

import httpx
from stormcellar import Fake, Postgres, Service, journey

DJANGO = [sys.executable, "-m", "django"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]
OWNERS = {"ann-phone": "ann", "ann-laptop": "ann", "bob-phone": "bob"}


def introspect(request):
    if owner := OWNERS.get(request.form["token"]):
        return {"active": True, "username": owner, "scope": "read", "exp": 4_000_000_000}
    return {"active": False}


@journey
def call_the_api(node):
    def profile(token):
        return httpx.get(f"{node.url}/profile/", headers={"Authorization": f"Bearer {token}"})

    assert profile("ann-phone").json() == {"name": "ann"}
    assert profile("ann-phone").json() == {"name": "ann"}
    assert profile("ann-laptop").json() == {"name": "ann"}
    assert profile("bob-phone").json() == {"name": "bob"}
    assert profile("unknown").status_code == 403


def test_oauth_introspection(chaos_run):
    site = Service(
        {"app": [*GUNICORN, "django.core.wsgi:get_wsgi_application()"], "db": Postgres()},
        fakes={"issuer": Fake(introspect)},
        env={"DJANGO_SETTINGS_MODULE": "settings", "DATABASE_URL": "{db_url}", "ISSUER_URL": "{issuer_url}"},
        prepare={"app": [*DJANGO, "migrate"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, call_the_api)
