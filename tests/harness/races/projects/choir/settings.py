"""A choir in Django, whose views write whole rows back. With GUARDED=1, they only write their own columns."""

import os

GUARDED = bool(os.environ.get("GUARDED"))
SECRET_KEY = "only-for-tests"
ROOT_URLCONF = "songs.views"
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions", "songs"]
MIGRATION_MODULES = dict.fromkeys(["auth", "contenttypes", "sessions"])
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
]
