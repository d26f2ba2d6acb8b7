"""A customer pays for an order of django-plans, and gets an invoice."""

import sys
from pathlib import Path

import httpx
from stormcellar import FakeSmtp, Postgres, Service, journey

DJANGO = [sys.executable, "-m", "django"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]


def post(http, path, **form):
    return http.post(path, data=form, headers={"X-CSRFToken": http.cookies["csrftoken"]})


def order(http):
    response = post(http, "/plan/order/extend/new/1/")
    assert response.is_redirect
    return response.headers["Location"].split("/")[-2]


@journey
def pay_for_an_order(node, set_up):
    ann, provider = httpx.Client(base_url=node.url), httpx.Client(base_url=node.url)
    with set_up:
        ann.get("/accounts/login/").raise_for_status()
        assert post(ann, "/accounts/login/", username="ann", password="secret").is_redirect
    id = order(ann)
    ann.get(f"/plan/order/{id}/").raise_for_status()
    assert provider.post(f"/provider/{id}/paid/").json() == {"completed": True}
    assert provider.post(f"/provider/{id}/paid/").json() == {"completed": False}  # reported twice
    assert "/plan/invoice/" in ann.get(f"/plan/order/{id}/").text
    ann.get("/plan/account/").raise_for_status()


def test_plans_invoices(chaos_run):
    site = Service(
        {"app": [*GUNICORN, "django.core.wsgi:get_wsgi_application()"], "db": Postgres()},
        fakes={"mail": FakeSmtp()},
        env={
            "DJANGO_SETTINGS_MODULE": "settings",
            "DATABASE_URL": "{db_url}",
            "EMAIL_HOST": "{mail_host}",
            "EMAIL_PORT": "{mail_port}",
        },
        prepare={"app": [[*DJANGO, "migrate"], [*DJANGO, "shell", "--command=import seed"]]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, pay_for_an_order)
