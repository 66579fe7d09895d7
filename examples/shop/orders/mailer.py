"""The mailer: a Celery worker that simulates sending receipts."""

import logging
import os
import random
import time

from celery import Celery, Task
from ledger import recorded
from settings import setting, setting_s

log = logging.getLogger("mailer")
log.setLevel(logging.INFO)

app = Celery("mailer", broker=os.environ["BROKER_URL"])
# Celery would otherwise remove the root logger's OTLP handler.
app.conf.worker_hijack_root_logger = False


class TemplateError(Exception):
    """A receipt that cannot be rendered."""


class AddressError(Exception):
    """A receipt that cannot be delivered."""


def apply_faults(task: Task, order_id: int) -> None:
    if random.randrange(100) < int(setting("error_percent")):
        raise TemplateError("the receipt template has no field 'total'")
    if str(order_id) == setting("invalid_order", ""):
        error = AddressError(f"order {order_id} has no valid address")
        if retry_s := setting_s("retry_ms"):
            raise task.retry(exc=error, countdown=retry_s)
        raise error


@app.task(name="send_receipt", bind=True, max_retries=None)
def send_receipt(task: Task, order_id: int) -> None:
    with recorded(task.request.id):
        time.sleep(random.uniform(0.03, 0.08) + setting_s("delay_ms"))
        apply_faults(task, order_id)
    log.info("receipt for order %s sent", order_id)


@app.task(name="build_statement", bind=True)
def build_statement(task: Task, duration_s: float) -> None:
    with recorded(task.request.id):
        time.sleep(duration_s)
