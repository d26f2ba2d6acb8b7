"""A clinic in Django, with one view for each pattern of a race. With REMEDIED=1, each view follows the remedy
that the search prints for it."""

import os

REMEDIED = bool(os.environ.get("REMEDIED"))
SECRET_KEY = "only-for-tests"
ROOT_URLCONF = "desk.views"
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "developer.sqlite3"}}
INSTALLED_APPS = ["desk"]
MIDDLEWARE = ["desk.layers.count_queries"]
