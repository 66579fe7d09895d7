import time

import emails
import requests
import shop
from flask import Flask, request

app = Flask(__name__)
emails.start_consumer()


@app.get("/items/<int:item_id>")
def item(item_id):
    with shop.connect() as connection:
        return shop.get_item(connection, item_id)


@app.get("/orders")
def orders():
    with shop.connect() as connection:
        return shop.list_orders(connection)


@app.get("/health")
def health():
    return "ok"


@app.post("/pay")
def pay():
    return shop.pay(request.args["order"])


@app.get("/report")
def report():
    return shop.get_report()


@app.get("/rates")
def rates():
    return shop.get_rates()


@app.get("/slow")
def slow():
    time.sleep(1)  # outlasts the client, which disconnects after 0.1 s
    return "done"


@app.post("/emails")
def send_email():
    emails.publish(request.args["number"])
    return "", 202


@app.errorhandler(shop.ReportError)
def report_failed(error):
    app.logger.error("%s", error, exc_info=error)
    return "", 503


@app.errorhandler(requests.Timeout)
def timed_out(error):
    return "", 504
