import os

SECRET_KEY = "example"
ALLOWED_HOSTS = ["*"]
ROOT_URLCONF = "urls"
USE_TZ = True
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        **{part: os.environ[f"DB_{part}"] for part in ("HOST", "PORT", "NAME", "USER", "PASSWORD")},
        "ATOMIC_REQUESTS": True,
    }
}
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
INSTALLED_APPS = ["jaiminho", "shop"]
JAIMINHO_CONFIG = {"PUBLISH_STRATEGY": "keep-order", "DELETE_AFTER_SEND": True}
WAREHOUSE_URL = os.environ["WAREHOUSE_URL"]
