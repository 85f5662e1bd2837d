import os

SECRET_KEY = "for tests"
ROOT_URLCONF = "garden.views"
INSTALLED_APPS = ["django.contrib.sessions", "garden"]
MIDDLEWARE = ["garden.middleware.pass_on", "django.contrib.sessions.middleware.SessionMiddleware"]
CACHES = {"default": {"BACKEND": "django.core.cache.backends.db.DatabaseCache", "LOCATION": "memo"}}
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
USE_TZ = True
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
if port := int(os.environ["SHOP_POSTGRESQL_PORT"]):
    DATABASES["default"] = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": "postgres",
        "USER": "postgres",
        "HOST": "127.0.0.1",
        "PORT": port,
    }
