"""The logic that the Django, Flask and FastAPI applications share."""

import os

import psycopg
import requests


class ReportError(Exception):
    pass


def connect():
    return psycopg.connect(connect_timeout=2, autocommit=True)


def get_item(connection, item_id):
    with connection.cursor() as cursor:
        cursor.execute("SELECT name FROM items WHERE id = %s", [item_id])
        return {"name": cursor.fetchone()[0]}


def list_orders(connection):
    with connection.cursor() as cursor:
        cursor.execute("SELECT id, item_id FROM orders")
        rows = cursor.fetchall()
    return {order_id: get_item(connection, item_id) for order_id, item_id in rows}


def pay(order):
    raise RuntimeError(f"card declined for order {order}")


def get_report():
    raise ReportError("report store is unavailable")


def get_rates():
    return requests.get(os.environ["RATES_URL"], timeout=1).json()
