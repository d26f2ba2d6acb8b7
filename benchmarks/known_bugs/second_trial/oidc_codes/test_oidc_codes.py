"""A wiki logs its user in at a server of django-oidc-provider."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Service, journey

DJANGO = [sys.executable, "-m", "django"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]


@journey
def log_in_to_the_wiki(node, set_up):
    browser, wiki = httpx.Client(base_url=node.url), httpx.Client(base_url=node.url)
    client = {"client_id": "wiki", "redirect_uri": "https://wiki.example/back"}

    def get_tokens(**form):
        return wiki.post("/openid/token", data={**client, "client_secret": "example", **form})

    with set_up:
        browser.post("/login/", data={"username": "ann", "password": "secret"}).raise_for_status()
    back = browser.get("/openid/authorize", params={**client, "response_type": "code", "scope": "openid"})
    code = httpx.URL(back.headers["Location"]).params["code"]
    tokens = get_tokens(grant_type="authorization_code", code=code).raise_for_status().json()
    assert get_tokens(grant_type="authorization_code", code=code).status_code == 400  # the code has been used
    wiki.get("/openid/userinfo", params={"access_token": tokens["access_token"]}).raise_for_status()
    get_tokens(grant_type="refresh_token", refresh_token=tokens["refresh_token"]).raise_for_status()
    assert get_tokens(grant_type="refresh_token", refresh_token=tokens["refresh_token"]).status_code == 400


def test_oidc_codes(chaos_run):
    site = Service(
        {"app": [*GUNICORN, "django.core.wsgi:get_wsgi_application()"], "db": Postgres()},
        env={"DJANGO_SETTINGS_MODULE": "settings", "DATABASE_URL": "{db_url}"},
        prepare={"app": [[*DJANGO, "migrate"], [*DJANGO, "shell", "--command=import seed"]]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, log_in_to_the_wiki)
