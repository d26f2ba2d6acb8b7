import os

SECRET_KEY = "example"
ALLOWED_HOSTS = ["*"]
ROOT_URLCONF = "urls"
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        **{part: os.environ[f"DB_{part}"] for part in ("HOST", "PORT", "NAME", "USER", "PASSWORD")},
        "ATOMIC_REQUESTS": True,
    }
}
INSTALLED_APPS = ["django.contrib.contenttypes", "django.contrib.auth", "mailer"]
EMAIL_BACKEND = "mailer.backend.DbBackend"
EMAIL_HOST = os.environ["EMAIL_HOST"]
EMAIL_PORT = int(os.environ["EMAIL_PORT"])
MAILER_LOCK_PATH = os.environ["LOCK_PATH"]
