"""A shop that memoizes its prices in Redis, and forgets one when it changes."""

import os
from contextlib import closing

import psycopg2
from flask import Flask, request
from flask_caching import Cache

app = Flask(__name__)
cache = Cache(app, config={"CACHE_TYPE": "redis", "CACHE_REDIS_URL": os.environ["CACHE_URL"]})


def query(sql, *values):
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as db, db, db.cursor() as cursor:
        cursor.execute(sql, values)
        return cursor.fetchall() if cursor.description else []


@cache.memoize(timeout=50)
def price_of(name):
    return query("select price from products where name = %s", name)[0][0]


@app.route("/products/<name>")
def show(name):
    return {"price": price_of(name)}


@app.route("/products/<name>", methods=["PUT"])
def change(name):
    query("update products set price = %s where name = %s", request.json["price"], name)
    cache.delete_memoized(price_of, name)
    return {}


if __name__ == "__main__":
    query("create table products (name text primary key, price integer not null)")
    query("insert into products values ('tea', 3)")
