"""An editor publishes the versions of a page with djangocms-versioning."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Service, journey

DJANGO = [sys.executable, "-m", "django"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]


@journey
def publish_a_page(node, set_up):
    ann, visitor = httpx.Client(base_url=node.url), httpx.Client(base_url=node.url)

    def post(path, **form):
        assert ann.post(path, data=form, headers={"X-CSRFToken": ann.cookies["csrftoken"]}).is_redirect

    def act(version, action):
        post(f"/admin/djangocms_versioning/pagecontentversion/{version}/{action}/")

    with set_up:
        ann.get("/admin/login/").raise_for_status()
        post("/admin/login/", username="ann", password="secret")
    act(1, "publish")
    act(1, "edit-redirect")  # makes a draft, which is version 2
    act(2, "publish")
    act(2, "publish")  # refused, because it is published
    assert visitor.get("/news/").status_code == 200
    act(2, "unpublish")


def test_versioning_publish(chaos_run):
    site = Service(
        {"app": [*GUNICORN, "django.core.wsgi:get_wsgi_application()"], "db": Postgres()},
        env={"DJANGO_SETTINGS_MODULE": "settings", "DATABASE_URL": "{db_url}"},
        prepare={"app": [[*DJANGO, "migrate", "--run-syncdb"], [*DJANGO, "shell", "--command=import seed"]]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, publish_a_page)
