"""Two colleagues work through a process of Viewflow that is locked with a `CacheLock`."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Redis, Service, journey

DJANGO = [sys.executable, "-m", "django"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]


def post(http, path, **form):
    return http.post(path, data=form, headers={"X-CSRFToken": http.cookies["csrftoken"]})


@journey
def work_on_an_order(node, set_up):
    ann, bob = httpx.Client(base_url=node.url), httpx.Client(base_url=node.url)
    with set_up:
        for name, http in ("ann", ann), ("bob", bob):
            http.get("/accounts/login/").raise_for_status()
            assert post(http, "/accounts/login/", username=name, password="secret").is_redirect
    assert post(ann, "/order/start/", dish="pizza").is_redirect
    assert post(ann, "/order/1/cook/2/assign/").is_redirect
    assert post(bob, "/order/1/cook/2/assign/").status_code == 403  # Ann has taken it
    assert post(ann, "/order/1/cook/2/unassign/").is_redirect
    assert post(bob, "/order/1/cook/2/assign/").is_redirect
    assert post(bob, "/order/1/cook/2/execute/", minutes=12).is_redirect
    assert post(ann, "/order/1/deliver/3/assign/").is_redirect
    assert post(ann, "/order/1/deliver/3/execute/", driver="Carl").is_redirect
    assert post(ann, "/order/1/deliver/3/execute/", driver="Dora").status_code == 403  # it is done
    ann.get("/order/1/").raise_for_status()


def test_viewflow_actions(chaos_run):
    site = Service(
        {"app": [*GUNICORN, "django.core.wsgi:get_wsgi_application()"], "db": Postgres(), "cache": Redis()},
        env={"DJANGO_SETTINGS_MODULE": "settings", "DATABASE_URL": "{db_url}", "CACHE_URL": "{cache_url}"},
        prepare={"app": [[*DJANGO, "migrate"], [*DJANGO, "shell", "--command=import seed"]]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, work_on_an_order)
