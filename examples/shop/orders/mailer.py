"""The mailer: a Celery worker that simulates sending receipts."""

import logging
import os
import random
import time

from celery import Celery
from settings import setting_s

log = logging.getLogger("mailer")
log.setLevel(logging.INFO)

app = Celery("mailer", broker=os.environ["REDIS_URL"])
# Celery would otherwise remove the root logger's OTLP handler.
app.conf.worker_hijack_root_logger = False


@app.task(name="send_receipt")
def send_receipt(order_id: int) -> None:
    time.sleep(random.uniform(0.03, 0.08) + setting_s("delay_ms"))
    log.info("receipt for order %s sent", order_id)
