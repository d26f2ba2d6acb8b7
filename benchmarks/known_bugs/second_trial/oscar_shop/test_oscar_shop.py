"""A theatre sells tickets with django-oscar."""

import sys
from pathlib import Path

import httpx
from stormcellar import Postgres, Service, journey

DJANGO = [sys.executable, "-m", "django"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]
SHOP = Service(
    {"app": [*GUNICORN, "django.core.wsgi:get_wsgi_application()"], "db": Postgres()},
    env={"DJANGO_SETTINGS_MODULE": "settings", "DATABASE_URL": "{db_url}"},
    prepare={"app": [[*DJANGO, "migrate", "--run-syncdb"], [*DJANGO, "shell", "--command=import seed"]]},
    cwd=Path(__file__).parent,
)
HAMLET, FAUST = 1, 2


def customer(node, name):
    http = httpx.Client(base_url=node.url)
    form = {"login-username": f"{name}@example.com", "login-password": "secret", "login_submit": "1"}
    assert http.post("/accounts/login/", data=form).is_redirect
    return http


def add_to_basket(http, product):
    assert http.post(f"/basket/add/{product}/", data={"quantity": 1}).is_redirect


def place_order(http):
    return http.post("/checkout/preview/", data={"action": "place_order"}).headers["Location"]


@journey
def browse(node, set_up):
    with set_up:
        ann, bob = customer(node, "ann"), customer(node, "bob")
    ann.get(f"/catalogue/hamlet_{HAMLET}/").raise_for_status()
    bob.get(f"/catalogue/hamlet_{HAMLET}/").raise_for_status()
    add_to_basket(ann, HAMLET)
    ann.get(f"/catalogue/faust_{FAUST}/").raise_for_status()
    add_to_basket(bob, HAMLET)


@journey
def buy_tickets(node, set_up):
    with set_up:
        ann, bob = customer(node, "ann"), customer(node, "bob")
        for product in HAMLET, FAUST:
            add_to_basket(ann, product)
        for product in HAMLET, FAUST:
            add_to_basket(bob, product)
        for http in ann, bob:
            assert http.get("/checkout/shipping-method/").is_redirect
    assert place_order(ann) == "/checkout/thank-you/"
    assert place_order(bob) == "/checkout/thank-you/"
    add_to_basket(ann, HAMLET)  # it is sold out, so the basket stays empty
    assert place_order(ann) == "/basket/"


def test_browsing(chaos_run):
    chaos_run(SHOP, browse)


def test_orders(chaos_run):
    chaos_run(SHOP, buy_tickets)
