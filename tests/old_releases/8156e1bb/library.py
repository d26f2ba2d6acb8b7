"""A library that lends a copy without a lock, and notes the loan in a transaction of its own."""

import os
import sys

from flask import Flask
from sqlalchemy import create_engine, text

TABLES = [
    "CREATE TABLE IF NOT EXISTS books (id int PRIMARY KEY, copies int)",
    "CREATE TABLE IF NOT EXISTS loans (book int)",
    "DELETE FROM books",
    "DELETE FROM loans",
    "INSERT INTO books VALUES (1, 8)",
]

app = Flask(__name__)
engine = create_engine(os.environ.get("DB", "sqlite://"))


@app.post("/books/<int:book>/lend")
def lend(book):
    with engine.begin() as db:
        copies = db.scalar(text("SELECT copies FROM books WHERE id = :id"), {"id": book})
        db.execute(
            text("UPDATE books SET copies = :copies WHERE id = :id"), {"id": book, "copies": copies - 1}
        )
    with engine.begin() as db:
        db.execute(text("INSERT INTO loans VALUES (:id)"), {"id": book})
    return "lent"


def migrate():
    with engine.begin() as db:
        for statement in TABLES:
            db.execute(text(statement))


if __name__ == "__main__":
    if sys.argv[1] == "migrate":
        migrate()
    else:
        app.run(sys.argv[1], int(sys.argv[2]))
