"""A Django site with Django Q, whose broker is the database."""

import os

SECRET_KEY = "test"
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        **{part: os.environ[f"DB_{part}"] for part in ("HOST", "PORT", "NAME", "USER", "PASSWORD")},
    }
}
ALLOWED_HOSTS = ["*"]
ROOT_URLCONF = "urls"
INSTALLED_APPS = ["django_q"]
Q_CLUSTER = {"orm": "default", "workers": 1, "timeout": 30, "retry": 60, "save_limit": 0}
