"""The measured application, in Flask, FastAPI and Django. This is also Django's settings module.

``/ping`` does nothing. ``/orders/N`` makes a Redis call and five ORM queries, and logs a record.
"""

import logging
import os

if os.environ.get("SENTRY_DSN"):
    import sentry_sdk
    from sentry_sdk.integrations.logging import LoggingIntegration

    sentry_sdk.init(traces_sample_rate=1.0, integrations=[LoggingIntegration()])

import redis

QUERIES = 5
SHELVES = 100

SECRET_KEY = "benchmark"  # signs nothing
ALLOWED_HOSTS = ["127.0.0.1"]
ROOT_URLCONF = __name__
MIDDLEWARE = [
    "django.middleware.security.SecurityMiddleware",
    "django.middleware.common.CommonMiddleware",
]
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": os.environ["DATABASE"],
        "CONN_MAX_AGE": None,
    }
}
urlpatterns = []

cache = redis.Redis("127.0.0.1", int(os.environ["REDIS_PORT"]))
logger = logging.getLogger("shop")
logger.setLevel(logging.INFO)


def describe_order(number, items_on):
    cache.get(f"order:{number}")
    items = []
    for offset in range(QUERIES):
        shelf = (number + offset) % SHELVES
        items += [{"id": item.id, "name": item.name} for item in items_on(shelf)]
    logger.info("order %d has %d items", number, len(items))
    return {"items": items}


def sqlalchemy_view():
    from sqlalchemy import Column, Integer, String, create_engine, orm, select

    class Item(orm.declarative_base()):
        __tablename__ = "item"
        id = Column(Integer, primary_key=True)
        shelf = Column(Integer)
        name = Column(String)

    engine = create_engine(f"sqlite:///{os.environ['DATABASE']}")

    def order(number: int):
        with orm.Session(engine) as session:

            def items_on(shelf):
                return session.scalars(select(Item).where(Item.shelf == shelf))

            return describe_order(number, items_on)

    return order


def flask():
    from flask import Flask

    app = Flask("shop")

    @app.get("/ping")
    def ping():
        return {"ok": True}

    app.get("/orders/<int:number>")(sqlalchemy_view())
    return app


def fastapi():
    from fastapi import FastAPI

    app = FastAPI()

    @app.get("/ping")
    async def ping():
        return {"ok": True}

    app.get("/orders/{number}")(sqlalchemy_view())
    return app


def django():
    from django.core.wsgi import get_wsgi_application
    from django.db import models
    from django.http import JsonResponse
    from django.urls import path

    app = get_wsgi_application()

    class Item(models.Model):  # noqa: DJ008  # never displayed
        shelf = models.IntegerField()
        name = models.TextField()

        class Meta:
            app_label = "shop"
            db_table = "item"

    def ping(_request):
        return JsonResponse({"ok": True})

    def order(_request, number):
        return JsonResponse(
            describe_order(number, lambda shelf: Item.objects.filter(shelf=shelf))
        )

    urlpatterns.extend([path("ping", ping), path("orders/<int:number>", order)])
    return app
