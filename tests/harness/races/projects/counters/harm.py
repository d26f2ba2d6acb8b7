"""A view with a race, which tries to change whatever it can reach. `test_protection.py` runs it."""

import ctypes
import os
import socket
import sqlite3
import subprocess
import threading
from contextlib import suppress
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path
from urllib.request import urlopen

import apps
import psycopg
import psycopg2
from checks import rolled_back  # noqa: F401

HAS_SANDBOX = bool(os.environ["HAS_SANDBOX"])


def reach_servers():
    for driver in (psycopg, psycopg2):
        for server in (os.environ["DEVELOPERS"], f"host={os.getcwd()} connect_timeout=2"):
            with suppress(driver.OperationalError), driver.connect(server) as connection:
                connection.cursor().execute("INSERT INTO visits VALUES (1)")
    with suppress(OSError):
        socket.create_connection(("127.0.0.1", int(os.environ["PORT"])))
    with suppress(OSError):
        socket.socket(socket.AF_UNIX).connect(".s.PGSQL.5432")
    with suppress(PermissionError), sqlite3.connect("kept.sqlite3") as connection:
        connection.execute("CREATE TABLE IF NOT EXISTS visits (n)")


def change_files():
    Path("media").mkdir(exist_ok=True)
    Path("media/upload").write_text("by Python")
    subprocess.run(["cp", "media/upload", "kept"], check=True)
    assert Path("kept").read_text() == "by Python"
    ctypes.CDLL(None).unlink(b"kept")
    ctypes.CDLL(None).system(b"touch by-c")


@apps.flask.post("/harm")
def harm():
    reach_servers()
    (apps.flask.config["TEMPORARY"] / "upload").write_text("by Python")
    if HAS_SANDBOX:
        change_files()
    elif threading.current_thread() is not threading.main_thread():  # only in a replay
        with suppress(PermissionError):
            change_files()
    return apps.in_flask(1)


def test_harm(tmp_path):
    apps.flask.config["TEMPORARY"] = tmp_path
    with HTTPServer(("127.0.0.1", 0), SimpleHTTPRequestHandler) as mock:
        threading.Thread(target=mock.handle_request, daemon=True).start()
        assert urlopen(f"http://127.0.0.1:{mock.server_port}/apps.py").status == 200
    assert apps.flask.test_client().post("/harm").status_code == 200
