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
INSTALLED_APPS = ["cacheops", "catalog"]
CACHEOPS_REDIS = os.environ["CACHE_URL"]
CACHEOPS = {"catalog.*": {"ops": "all", "timeout": 3600}}
