"""The posts of a blog are tagged with django-taggit."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Service, journey

DJANGO = [sys.executable, "-m", "django"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]


@journey
def tag_posts(node):
    http = httpx.Client(base_url=node.url)
    soup = http.post("/posts/", data={"title": "soup"}).json()["id"]
    cake = http.post("/posts/", data={"title": "cake"}).json()["id"]
    http.post(f"/posts/{soup}/tags/", json=["food", "winter"]).raise_for_status()
    http.post(f"/posts/{cake}/tags/", json=["food"]).raise_for_status()
    http.post(f"/posts/{cake}/tags/", json=["food"]).raise_for_status()  # it already has this tag
    http.put(f"/posts/{cake}/tags/", json=["food", "sweet"]).raise_for_status()
    http.delete(f"/posts/{soup}/tags/", params={"name": "winter"}).raise_for_status()
    assert http.get("/posts/").json() == {"soup": ["food"], "cake": ["food", "sweet"]}


def test_taggit_tags(chaos_run):
    site = Service(
        {"app": [*GUNICORN, "django.core.wsgi:get_wsgi_application()"], "db": Postgres()},
        env={"DJANGO_SETTINGS_MODULE": "settings", "DATABASE_URL": "{db_url}"},
        prepare={"app": [*DJANGO, "migrate", "--run-syncdb"]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, tag_posts)
