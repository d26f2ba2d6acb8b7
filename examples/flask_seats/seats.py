"""A site on which people book seats, and get their tickets by mail.

SEATS_BUG=race checks that a seat is free without locking it.
"""

import os
import secrets
import smtplib
from email.message import EmailMessage

from flask import Flask, abort, redirect, request, session
from sqlalchemy import create_engine, text
from werkzeug.security import check_password_hash, generate_password_hash

LOCK = "" if os.environ.get("SEATS_BUG") == "race" else " FOR UPDATE"
TABLES = """
CREATE TABLE users (email text PRIMARY KEY, hash text);
CREATE TABLE seats (number integer PRIMARY KEY, taken boolean DEFAULT false);
CREATE TABLE bookings (seat integer REFERENCES seats, email text REFERENCES users);
INSERT INTO seats SELECT generate_series(1, 100)
"""

app = Flask(__name__)
app.config.from_prefixed_env()
engine = create_engine(app.config["DATABASE_URL"], pool_pre_ping=True)


@app.cli.command()
def migrate():
    with engine.begin() as db:
        db.execute(text(TABLES))


@app.before_request
def check_csrf_token():
    token = session.setdefault("csrf_token", secrets.token_hex())
    if (
        request.method == "POST"
        and request.headers.get("X-CSRFToken", request.form.get("csrf_token")) != token
    ):
        abort(400, "The CSRF token is missing or wrong.")


@app.get("/login")
def login_form():
    return f"""<form method="post"><input name="csrf_token" type="hidden" value="{session["csrf_token"]}">
        <input name="email"><input name="password" type="password">
        <button>Log in</button><button formaction="/register">Register</button></form>"""


@app.post("/register")
def register():
    hash = generate_password_hash(request.form["password"], app.config.get("HASH_METHOD", "scrypt"))
    with engine.begin() as db:
        db.execute(
            text("INSERT INTO users VALUES (:email, :hash)"), {"email": request.form["email"], "hash": hash}
        )
    return redirect("/login")


@app.post("/login")
def log_in():
    with engine.begin() as db:
        hash = db.scalar(text("SELECT hash FROM users WHERE email = :email"), request.form.to_dict())
    if hash is None or not check_password_hash(hash, request.form["password"]):
        return login_form()
    session["email"] = request.form["email"]
    return redirect("/")


@app.post("/seats/<int(min=1, max=100):seat>")
def book(seat):
    values = {"seat": seat, "email": session.get("email") or abort(401)}
    with engine.begin() as db:
        if db.scalar(text("SELECT taken FROM seats WHERE number = :seat" + LOCK), values):
            abort(409)
        db.execute(text("UPDATE seats SET taken = true WHERE number = :seat"), values)
        db.execute(text("INSERT INTO bookings VALUES (:seat, :email)"), values)
    send_ticket(**values)
    return "", 201


def send_ticket(seat, email):
    message = EmailMessage()
    message["From"], message["To"], message["Subject"] = "seats@example.com", email, f"Seat {seat}"
    with smtplib.SMTP(app.config["MAIL_SERVER"], app.config["MAIL_PORT"], timeout=2) as server:
        server.send_message(message)
