"""Taking a URL apart, and what each protocol makes of the parts."""

from __future__ import annotations

from urllib.parse import quote

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.definitions.database import lookup
from stormcellar.systems.urls.url import Endpoint, admitting, parse_url
from tests.support.seeds import examples

TEXTS = st.text(st.characters(codec="utf-8"), min_size=1)


def described(text, *settings):
    url = parse_url(text)
    with admitting(url):
        return lookup.create(url.system, [f"url={url}", "table=stormcellar_0123abcd", *settings])


def test_hosts_keep_their_ports():
    url = parse_url(" postgres://app@db1:5433,[fd00::2]:5434,db3/shop?sslmode=require\r\n")
    assert url.endpoints == (Endpoint("db1", 5433), Endpoint("fd00::2", 5434), Endpoint("db3"))
    assert str(url) == "postgres://app@db1:5433,[fd00::2]:5434,db3/shop?sslmode=require"


@settings(max_examples=examples(200))
@given(TEXTS, TEXTS, TEXTS, TEXTS)
def test_any_text_survives(user, password, path, value):
    parts = [quote(text, safe="") for text in (user, password, path, value)]
    url = parse_url("mysql://{}:{}@db/{}?charset={}".format(*parts))
    assert (url.user, url.password, url.path, url.options) == (user, password, path, (("charset", value),))
    assert parse_url(url.text) == url
    assert parse_url(str(url)).secrets == []


@pytest.mark.parametrize(
    "text",
    [
        "postgresql://app:Hunter22@db/shop",
        "postgresql://db/shop?user=app&password=Hunter22",
        "postgresql://db/shop?sslpassword=Hunter22",
        "redis+sentinel://db/main?sentinel_password=Hunter22",
        "rediss://db?ssl_password=Hunter22",
        "mongodb://db/shop?tlsCertificateKeyFilePassword=Hunter22",
        "mongodb://db/shop?authMechanismProperties=AWS_SESSION_TOKEN:Hunter22",
    ],
)
def test_secrets_are_not_shown(text):
    url = parse_url(text)
    assert "Hunter22" in url.text
    assert "Hunter22" not in f"{url} {url!r}"


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("host=db password=Hunter22", "must begin with"),
        ("jdbc:postgresql://db/shop?password=Hunter22", "must begin with"),
        ("postgresql://app:Hunter22/x@db/shop", "%2F"),
        ("postgresql://app:x@Hunter22@db/shop", "%40"),
        ("postgresql://app:Hunter22#@db/shop", "%23"),
        ("postgresql://app:Hunter22%ff@db/shop", "%25"),
        ("postgresql://app:Hunter22", "HOST:PORT"),
        ("postgresql:///shop", "HOST:PORT"),
        ("postgresql://db/shop?password=x&Hunter22", "%26"),
        ("postgresql://app:Hunter22@db/shop?password=other", "leave out one"),
        ("postgresql://app:Hunter22@db/shop?pool=5", "pool"),
        ("mysql://app:Hunter22@db", "no database"),
        ("mysql://app:Hunter22@db/shop?useSSL=true", "useSSL"),
        ("mysql://db/shop?charset=klingon", "klingon"),
        ("mysql://db/shop?ssl-mode=DISABLED&ssl-ca=ca.pem", "would not use"),
        ("mysql://db/shop?ssl_ca=missing.pem", "missing.pem"),
        ("redis://:Hunter22@db/shop", "a number"),
        ("redis://:Hunter22@db/0?pool=5", "pool"),
        ("redis://db/0?sentinel_password=Hunter22", "sentinel_password"),
        ("redis+sentinel://:Hunter22@db", "monitors"),
        ("mongodb://app:Hunter22@db/shop?pool=5", "pool"),
        ("mongodb://db/shop?w=0", "w=0"),
        ("mongodb+srv://db.invalid/shop", "name the hosts"),
        ("etcd://db?cacert=ca.pem", "etcds://"),
        ("etcds://db?key=key.pem", "no certificate"),
        ("etcd://:Hunter22@db", "no user"),
    ],
)
def test_unusable_part_is_refused(text, reason):
    with pytest.raises(PlanError) as refusal:
        described(text)
    assert reason in str(refusal.value)
    assert "Hunter22" not in str(refusal.value)


@pytest.mark.parametrize(
    ("text", "port"),
    [
        ("postgresql+psycopg://app@proxy:5000/shop", 5432),
        ("mariadb://app@db1,db2/shop?charset=utf8mb4", 3306),
        ("valkeys://db1,db2/3?ssl_cert_reqs=none", 6379),
        ("mongodb://db1,db2/shop?replicaSet=rs&w=majority", 27017),
        ("etcd://db1,db2", 2379),
    ],
)
def test_servers_have_usual_port(text, port):
    assert described(text).port == port
    assert described(text, "port=7000").port == 7000


def test_stored_url_is_refused():
    url = parse_url("etcd://db1")
    with pytest.raises(PlanError, match="only `harness drill --url`"):
        lookup.create(url.system, [f"url={url}"])
