"""A Django site with django-pgpubsub."""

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
INSTALLED_APPS = ["pgtrigger", "pgpubsub", "blog"]
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
