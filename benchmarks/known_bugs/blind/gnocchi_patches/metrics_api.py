"""Gnocchi's API as a WSGI application, with the settings in the file that `GNOCCHI_CONF` names."""

import os
import sys

from gnocchi.cli import api
from gnocchi.rest import app

sys.argv[1:] = [
    "--config-file",
    os.environ["GNOCCHI_CONF"],
]  # Gnocchi would take gunicorn's options for its own
application = app.load_app(api.prepare_service())
