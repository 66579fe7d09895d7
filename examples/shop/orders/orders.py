"""The orders service: FastAPI with PostgreSQL, a Redis cache and a Celery queue."""

import logging
import os
import time
from http import HTTPStatus
from typing import Annotated

import redis
import requests
from fastapi import FastAPI, Header, HTTPException
from mailer import send_receipt
from psycopg2.pool import ThreadedConnectionPool

PAYMENTS_URL = os.environ["PAYMENTS_URL"]
PAYMENTS_TIMEOUT_S = 60
CACHE_TTL_S = 20
REPORT_DURATION_S = 150
REGRESSION_S = 0.18 if os.environ["VERSION"] == "1.5.0" else 0

Customer = Annotated[str, Header(alias="x-customer")]

log = logging.getLogger("orders")
log.setLevel(logging.INFO)

app = FastAPI()
cache = redis.Redis.from_url(os.environ["REDIS_URL"])
pool = ThreadedConnectionPool(4, 40, os.environ["POSTGRES_DSN"])


def query(statement: str, *parameters: object) -> list[tuple]:
    connection = pool.getconn()
    try:
        connection.autocommit = True
        with connection.cursor() as cursor:
            cursor.execute(statement, parameters or None)
            return cursor.fetchall()
    finally:
        pool.putconn(connection)


def call_payments(path: str, customer: str, **parameters: str) -> None:
    response = requests.post(
        PAYMENTS_URL + path,
        params=parameters,
        headers={"x-customer": customer},
        timeout=PAYMENTS_TIMEOUT_S,
    )
    if not response.ok:
        log.error("payment failed for %s", customer)
    response.raise_for_status()


@app.get("/products/{pid}")
def get_product(pid: int) -> dict:
    time.sleep(REGRESSION_S)  # Planted problem: regression.
    key = f"product:{pid}"
    if name := cache.get(key):
        return {"name": name.decode()}
    rows = query("SELECT name FROM products WHERE id = %s", pid)
    if not rows:
        raise HTTPException(HTTPStatus.NOT_FOUND)
    cache.set(key, rows[0][0], ex=CACHE_TTL_S)
    return {"name": rows[0][0]}


@app.get("/orders")
def list_orders() -> list:
    # Planted problem: N+1 query.
    return [
        query("SELECT sku, qty FROM order_items WHERE order_id = %s", order_id)
        for (order_id,) in query("SELECT id FROM orders ORDER BY id LIMIT 40")
    ]


@app.post("/checkout")
def checkout(sku: str, customer: Customer) -> dict:
    query("SELECT name FROM products WHERE id = %s", 1)
    call_payments("/charge", customer, sku=sku)
    [(order_id,)] = query(
        "INSERT INTO orders (customer) VALUES (%s) RETURNING id", customer
    )
    send_receipt.delay(order_id)
    log.info("order %s placed by %s", order_id, customer)
    return {"order": order_id}


@app.get("/report")
def build_report() -> dict:
    log.info("building the monthly report")
    [(order_count,)] = query("SELECT count(*) FROM orders")
    query("SELECT pg_sleep(%s)", REPORT_DURATION_S)  # Planted problem: hang.
    return {"orders": order_count}


@app.post("/refund")
def refund(customer: Customer) -> dict:
    query("SELECT id FROM orders WHERE customer = %s LIMIT 1", customer)
    log.info("refund started")
    call_payments("/refund", customer)
    return {}
