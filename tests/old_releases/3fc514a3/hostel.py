"""A hostel that takes a bed without a lock, and checks for a guest's review before it inserts one."""

import os
import sys

from flask import Flask
from sqlalchemy import create_engine, text

TABLES = [
    "CREATE TABLE IF NOT EXISTS rooms (id int PRIMARY KEY, free int)",
    "CREATE TABLE IF NOT EXISTS reviews (guest text)",
    "DELETE FROM rooms",
    "DELETE FROM reviews",
    "INSERT INTO rooms VALUES (1, 8)",
]

app = Flask(__name__)
engine = create_engine(os.environ.get("DB", "sqlite://"))


@app.post("/rooms/<int:room>/book")
def book(room):
    with engine.begin() as db:
        free = db.scalar(text("SELECT free FROM rooms WHERE id = :id"), {"id": room})
        db.execute(text("UPDATE rooms SET free = :free WHERE id = :id"), {"id": room, "free": free - 1})
    return "booked"


@app.post("/reviews")
def review():
    with engine.begin() as db:
        if db.scalar(text("SELECT count(*) FROM reviews WHERE guest = 'ada'")):
            return "only once", 409
        db.execute(text("INSERT INTO reviews VALUES ('ada')"))
    return "thanks"


def migrate():
    with engine.begin() as db:
        for statement in TABLES:
            db.execute(text(statement))


if __name__ == "__main__":
    if sys.argv[1] == "migrate":
        migrate()
    else:
        app.run(sys.argv[1], int(sys.argv[2]))
