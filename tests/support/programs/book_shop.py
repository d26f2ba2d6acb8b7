"""Sells a book from MySQL. LOCK is empty, which loses updates, or FOR UPDATE."""

import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

import pymysql


def connect():
    url = urlsplit(os.environ["DATABASE_URL"])
    return pymysql.connect(
        host=url.hostname, port=url.port, user="root", password=url.password, database="app"
    )


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        with connect() as db, db.cursor() as cursor:
            cursor.execute(f"SELECT stock FROM items WHERE name = 'book' {os.environ['LOCK']}")
            if stock := cursor.fetchone()[0]:
                cursor.execute("UPDATE items SET stock = %s WHERE name = 'book'", [stock - 1])
                cursor.execute("INSERT INTO orders VALUES ()")
            db.commit()
        self.send_response(201 if stock else 409)
        self.end_headers()


if __name__ == "__main__" and sys.argv[1:]:
    ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
elif __name__ == "__main__":
    with connect() as db:
        db.query("CREATE TABLE items (PRIMARY KEY (name)) SELECT 'book' AS name, 2 AS stock")
        db.query("CREATE TABLE orders (id serial)")
