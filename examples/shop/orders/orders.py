"""The orders service: FastAPI with PostgreSQL, a Redis cache and a Celery queue."""

import logging
import os
import random
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from typing import Annotated

import redis
import requests
from catalog import related_products
from fastapi import Depends, FastAPI, Header, HTTPException, Request
from flags import is_enabled
from mailer import build_statement, send_receipt
from psycopg2.extensions import connection as Connection  # noqa: N812 - a class
from psycopg2.extensions import cursor as Cursor  # noqa: N812 - a class
from psycopg2.pool import PoolError, ThreadedConnectionPool
from settings import setting, setting_s

PAYMENTS_URL = os.environ["PAYMENTS_URL"]
PAYMENTS_TIMEOUT_S = 60
CACHE_TTL_S = 20
REPORT_DURATION_S = 150
INVOICE_DURATION_S = 0.4
RANKED_PRODUCT_COUNT = 60
POOL_SIZE = int(setting("pool_size", "40"))
IS_PERSONALIZED = setting("personalization") == "1"
REGRESSION_S = 0.18 if os.environ["VERSION"] == "1.5.0" else 0

Customer = Annotated[str, Header(alias="x-customer")]

log = logging.getLogger("orders")
log.setLevel(logging.INFO)

inventory_lock = threading.Lock()
invoice_renderer = threading.Lock()


async def block_event_loop() -> None:
    time.sleep(setting_s("block_ms"))  # noqa: ASYNC251 - the injected fault


def apply_faults() -> None:
    time.sleep(setting_s("delay_ms"))
    if lock_s := setting_s("lock_ms"):
        with inventory_lock:
            time.sleep(lock_s)
    if random.randrange(100) < int(setting("error_percent")):
        raise LookupError("no price list for this region")


def find_discount(request: Request, customer: Customer) -> None:
    [(request.state.discount_percent,)] = query(
        "SELECT max(percent) FROM discounts WHERE customer = %s AND %s ~ path_pattern",
        customer,
        request.url.path,
    )


app = FastAPI(dependencies=[Depends(apply_faults)])
if IS_PERSONALIZED:
    app.router.dependencies.append(Depends(find_discount))
cache = redis.Redis.from_url(os.environ["REDIS_URL"])
pool = ThreadedConnectionPool(4, POOL_SIZE, os.environ["POSTGRES_DSN"])
# psycopg2's pool raises when it is empty; most pools wait.
pool_slots = threading.Semaphore(POOL_SIZE)


def acquire_connection() -> Connection:
    timeout_s = setting_s("pool_timeout_ms") or None
    if not pool_slots.acquire(timeout=timeout_s):
        raise PoolError(f"no connection became available within {timeout_s} s")
    try:
        return pool.getconn()
    except BaseException:
        pool_slots.release()
        raise


def release_connection(connection: Connection) -> None:
    try:
        pool.putconn(connection)
    finally:
        pool_slots.release()


@contextmanager
def pooled_cursor() -> Iterator[Cursor]:
    connection = acquire_connection()
    try:
        connection.autocommit = True
        with connection.cursor() as cursor:
            yield cursor
    finally:
        release_connection(connection)


def query(statement: str, *parameters: object) -> list[tuple]:
    with pooled_cursor() as cursor:
        cursor.execute(statement, parameters or None)
        return cursor.fetchall()


def call_payments(path: str, customer: str, **parameters: str) -> None:
    response = requests.post(
        random.choice(setting("upstreams", PAYMENTS_URL).split()) + path,
        params=parameters,
        headers={"x-customer": customer},
        timeout=PAYMENTS_TIMEOUT_S,
    )
    if not response.ok:
        log.error("payment failed for %s", customer)
    response.raise_for_status()


def is_available(product_id: int) -> bool:
    connection = acquire_connection()
    connection.autocommit = True
    with connection.cursor() as cursor:
        cursor.execute("SELECT qty FROM stock WHERE product_id = %s", (product_id,))
    if product_id <= int(setting("sold_out_products")):
        return False  # Injected fault: the connection is not released.
    release_connection(connection)
    return True


def stock_of(product_id: int) -> list[tuple]:
    return query("SELECT qty FROM stock WHERE product_id = %s", product_id)


def personalize(product_id: int) -> dict:
    related_ids = related_products(product_id)[:RANKED_PRODUCT_COUNT]
    if is_enabled("stock-ranking"):
        related_ids.sort(key=stock_of)  # Injected fault: one query per product.
    return {
        "available": is_available(product_id),
        "related": related_ids,
        "gift_hint": is_enabled("gift-hint"),
    }


@app.get("/products/{pid}", dependencies=[Depends(block_event_loop)])
def get_product(pid: int) -> dict:
    time.sleep(REGRESSION_S)  # Planted problem: regression.
    for related_id in range(int(setting("extra_queries"))):
        stock_of(related_id)
    details = personalize(pid) if IS_PERSONALIZED else {}
    key = f"product:{pid}"
    if name := cache.get(key):
        return {"name": name.decode(), **details}
    rows = query("SELECT name FROM products WHERE id = %s", pid)
    if not rows:
        raise HTTPException(HTTPStatus.NOT_FOUND)
    cache.set(key, rows[0][0], ex=CACHE_TTL_S)
    return {"name": rows[0][0], **details}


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
    for _ in range(1 + int(setting("extra_charges"))):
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


@app.get("/invoice")
def render_invoice() -> dict:
    query("SELECT customer FROM orders WHERE id = %s", 1)
    with invoice_renderer:
        time.sleep(INVOICE_DURATION_S * random.uniform(0.8, 1.2))
    return {}


@app.get("/export")
def export_orders(duration_s: float) -> dict:
    with pooled_cursor() as cursor:
        cursor.execute("SELECT id, customer FROM orders")
        time.sleep(duration_s)  # A slow upload, during which the connection is idle.
    return {}


@app.post("/receipts")
def resend_receipts(count: int) -> dict:
    for order_id in range(count):
        send_receipt.delay(order_id)
    return {}


@app.post("/refund")
def refund(customer: Customer) -> dict:
    query("SELECT id FROM orders WHERE customer = %s LIMIT 1", customer)
    log.info("refund started")
    call_payments("/refund", customer)
    return {}


@app.post("/receipts/{order_id}")
def resend_receipt(order_id: int) -> dict:
    send_receipt.delay(order_id)
    return {}


@app.post("/statements")
def request_statements(count: int, duration_s: float) -> dict:
    for _ in range(count):
        build_statement.delay(duration_s)
    return {}
