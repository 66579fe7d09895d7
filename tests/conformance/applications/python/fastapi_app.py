import asyncio
import logging

import emails
import requests
import shop
from fastapi import FastAPI, Response

logger = logging.getLogger(__name__)
app = FastAPI()
emails.start_consumer()


@app.get("/items/{item_id}")
def item(item_id: int):
    with shop.connect() as connection:
        return shop.get_item(connection, item_id)


@app.get("/orders")
def orders():
    with shop.connect() as connection:
        return shop.list_orders(connection)


@app.get("/health")
async def health():
    return "ok"


@app.post("/pay")
def pay(order: int):
    return shop.pay(order)


@app.get("/report")
def report():
    return shop.get_report()


@app.get("/rates")
def rates():
    return shop.get_rates()


@app.get("/slow")
async def slow():
    await asyncio.sleep(1)
    return "done"


@app.post("/emails", status_code=202)
def send_email(number: int):
    emails.publish(number)


@app.exception_handler(shop.ReportError)
async def report_failed(request, error):
    logger.error("%s", error, exc_info=error)
    return Response(status_code=503)


@app.exception_handler(requests.Timeout)
async def timed_out(request, error):
    return Response(status_code=504)
