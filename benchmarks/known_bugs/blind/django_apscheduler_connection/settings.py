"""A Django project with django-apscheduler."""

import os

SECRET_KEY = "test"
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        **{part: os.environ[f"DB_{part}"] for part in ("HOST", "PORT", "NAME", "USER", "PASSWORD")},
    }
}
INSTALLED_APPS = ["django_apscheduler"]
USE_TZ = True
TIME_ZONE = "UTC"
