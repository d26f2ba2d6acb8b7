"""A user logs in with the one-time codes of django-otp."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Service, journey

DJANGO = [sys.executable, "-m", "django"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]


def post(http, path, **form):
    return http.post(path, data=form, headers={"X-CSRFToken": http.cookies["csrftoken"]})


def log_in(http, code):
    return post(http, "/accounts/login/", username="ann", password="secret", otp_token=code)


@journey
def use_backup_codes(node, set_up):
    laptop, phone, tablet = (httpx.Client(base_url=node.url) for _ in range(3))
    with set_up:
        for http in laptop, phone, tablet:
            http.get("/accounts/login/").raise_for_status()
    assert log_in(laptop, "apple123").is_redirect
    assert laptop.get("/accounts/profile/").status_code == 200
    assert log_in(phone, "berry456").is_redirect
    assert log_in(tablet, "apple123").status_code == 200  # the form again, because the code is used up
    assert log_in(tablet, "mistyped").status_code == 200
    assert tablet.get("/accounts/profile/").is_redirect
    assert post(laptop, "/accounts/logout/").is_redirect


def test_otp_verification(chaos_run):
    site = Service(
        {"app": [*GUNICORN, "django.core.wsgi:get_wsgi_application()"], "db": Postgres()},
        env={"DJANGO_SETTINGS_MODULE": "settings", "DATABASE_URL": "{db_url}"},
        prepare={"app": [[*DJANGO, "migrate"], [*DJANGO, "shell", "--command=import seed"]]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, use_backup_codes)
