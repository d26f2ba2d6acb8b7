"""An app gets, refreshes and revokes its tokens at a server of Django OAuth Toolkit."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Service, journey

DJANGO = [sys.executable, "-m", "django"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]


@journey
def stay_logged_in(node):
    http = httpx.Client(base_url=node.url)

    def post(path, **form):
        return http.post(path, data={"client_id": "phone", **form})

    def refresh(tokens):
        return post("/o/token/", grant_type="refresh_token", refresh_token=tokens["refresh_token"])

    def profile(tokens):
        return http.get("/profile/", headers={"Authorization": f"Bearer {tokens['access_token']}"})

    first = post("/o/token/", grant_type="password", username="ann", password="secret").json()
    assert profile(first).status_code == 200
    second = refresh(first).raise_for_status().json()
    assert refresh(first).is_client_error  # the token has been used
    assert profile(second).status_code == 200
    post("/o/revoke_token/", token=second["refresh_token"]).raise_for_status()
    assert profile(second).status_code == 403


def test_oauth_refresh(chaos_run):
    site = Service(
        {"app": [*GUNICORN, "django.core.wsgi:get_wsgi_application()"], "db": Postgres()},
        env={"DJANGO_SETTINGS_MODULE": "settings", "DATABASE_URL": "{db_url}"},
        prepare={"app": [[*DJANGO, "migrate"], [*DJANGO, "shell", "--command=import seed"]]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, stay_logged_in)
