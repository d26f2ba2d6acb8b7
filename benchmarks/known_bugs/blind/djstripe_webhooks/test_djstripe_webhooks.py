"""Stripe's webhooks keep the products of dj-stripe up to date."""

import hmac
import json
import time
import sys
from pathlib import Path

import httpx
from stormcellar import Fake, Postgres, Service, journey

DJANGO = [sys.executable, "-m", "django"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]
WEBHOOK = "/stripe/webhook/00000000-0000-4000-8000-000000000001/"
ACCOUNT = {"id": "acct_shop", "object": "account", "type": "standard", "country": "DE", "settings": {}}
ACCOUNT |= {"charges_enabled": True, "details_submitted": True, "payouts_enabled": True}


def product(id):
    return {
        "id": id,
        "object": "product",
        "name": id.removeprefix("prod_"),
        "type": "service",
        "active": True,
        "livemode": False,
    }


def stripe_api(request):
    if request.path.endswith("/features"):
        return {"object": "list", "data": [], "has_more": False}
    if request.path.startswith("/v1/products/"):
        return product(request.path.rpartition("/")[2])
    return ACCOUNT


def deliver(http, id, type, product_id, secret=b"whsec_example"):
    now = int(time.time())
    event = {"id": id, "object": "event", "type": type, "livemode": False, "api_version": "2020-08-27"}
    body = json.dumps(event | {"created": 1700000000, "data": {"object": product(product_id)}})
    signature = hmac.new(secret, f"{now}.{body}".encode(), "sha256").hexdigest()
    return http.post(WEBHOOK, content=body, headers={"Stripe-Signature": f"t={now},v1={signature}"})


@journey
def follow_the_catalogue(node):
    http = httpx.Client(base_url=node.url)
    deliver(http, "evt_1", "product.created", "prod_tea").raise_for_status()
    deliver(http, "evt_1", "product.created", "prod_tea").raise_for_status()  # Stripe may repeat an event
    deliver(http, "evt_2", "product.updated", "prod_tea").raise_for_status()
    deliver(http, "evt_3", "product.created", "prod_coffee").raise_for_status()
    assert deliver(http, "evt_4", "product.created", "prod_milk", secret=b"whsec_outdated").status_code == 400
    deliver(http, "evt_5", "product.deleted", "prod_tea").raise_for_status()
    assert http.get("/products/").json() == {"prod_coffee": "coffee"}


def test_djstripe_webhooks(chaos_run):
    site = Service(
        {"app": [*GUNICORN, "django.core.wsgi:get_wsgi_application()"], "db": Postgres()},
        fakes={"stripe": Fake(stripe_api)},
        env={"DJANGO_SETTINGS_MODULE": "settings", "DATABASE_URL": "{db_url}", "STRIPE_URL": "{stripe_url}"},
        prepare={"app": [[*DJANGO, "migrate", "--run-syncdb"], [*DJANGO, "shell", "--command=import seed"]]},
        cwd=Path(__file__).parent,
    )
    chaos_run(site, follow_the_catalogue)
