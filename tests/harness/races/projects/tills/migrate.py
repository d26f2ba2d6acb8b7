"""Stands for `alembic upgrade head`, and leaves a row each time."""

import sys

import psycopg2

with psycopg2.connect(sys.argv[1]) as connection:
    connection.cursor().execute(
        "CREATE TABLE IF NOT EXISTS tills (id serial PRIMARY KEY, cents int);"
        "CREATE TABLE IF NOT EXISTS migrations (n int); INSERT INTO migrations VALUES (1)"
    )
