"""The settings of Superset, with a team's extensions."""

import logging

from cachelib.redis import RedisCache
from flask import request

SECRET_KEY = JWT_SECRET_KEY = "laboratory" * 4
SQLALCHEMY_DATABASE_URI = "postgresql+psycopg2://app:app@127.0.0.1:5432/app"
# The load generator has no cookies, and sends a token with every request.
WTF_CSRF_ENABLED = False
TALISMAN_ENABLED = CONTENT_SECURITY_POLICY_WARNING = RATELIMIT_ENABLED = False
LOG_LEVEL = logging.INFO
RESULTS_BACKEND = RedisCache("127.0.0.1", db=1, key_prefix="results")
CACHE_CONFIG = DATA_CACHE_CONFIG = {
    "CACHE_TYPE": "RedisCache",
    "CACHE_REDIS_URL": "redis://127.0.0.1:6379/2",
    "CACHE_DEFAULT_TIMEOUT": 60,
}
CELERY_CONFIG = {
    "broker_url": "redis://127.0.0.1:6379/0",
    "imports": ("superset.sql_lab", "superset.tasks.scheduler"),
    "worker_prefetch_multiplier": 1,
    # Otherwise, Celery removes the handler that exports logs.
    "worker_hijack_root_logger": False,
    "beat_schedule": {"reports": {"task": "reports.scheduler", "schedule": 60}},
}
logging.root.addHandler(logging.StreamHandler())


def add_audience(response):
    if request.path.startswith(("/api/v1/chart/", "/api/v1/dashboard/")):
        response.headers["Audience"] = request.headers.get("Team", "everyone")
    return response


def FLASK_APP_MUTATOR(app):  # noqa: N802 - Superset defines the name
    app.after_request(add_audience)
