"""A club's extensions: usage counters, an audit log and two response headers."""

from pathlib import Path

from flask import Blueprint, request
from ihatemoney.models import Bill, db
from redis import Redis

blueprint = Blueprint("club", __name__)
counters = Redis("127.0.0.1")


@blueprint.before_app_request
def count_api_call():
    if request.blueprint == "api":
        counters.hincrby("calls", request.endpoint)


@blueprint.before_app_request
def audit_change():
    if request.method != "GET":
        with Path("audit.log").open("a") as log:
            print(request.method, request.path, file=log)


def total_spent():
    recent = db.session.query(Bill.id, Bill.amount).order_by(Bill.id.desc()).limit(500)
    return sum(bill.amount for bill in recent)


def platform_of(user_agent):
    return user_agent.partition("(")[2].split(";")[0]


@blueprint.after_app_request
def add_headers(response):
    if response.status_code != 200:
        return response
    if request.endpoint in ("main.home", "main.settle_bill"):
        response.headers["Total-Spent"] = total_spent()
    if request.user_agent.string.startswith("Mozilla"):
        response.headers["Platform"] = platform_of(request.user_agent.string)
    return response
