"""The phases of a recording."""

import time
from concurrent.futures import ThreadPoolExecutor

from conformance.recorder.client import TIMEOUT_S, Client
from conformance.recorder.database_relay import DatabaseRelay
from conformance.scenario import ITEM, OPERATIONS

WARM_UP_REQUESTS = 3
GAP_S = 4
"""Lets the work of one phase end before the next starts."""
HEALTHY_S = 180
OUTAGE_S = 60
RECOVERED_S = 60


def warm_up(client: Client) -> None:
    with client.phase("warm-up"):
        for index in range(WARM_UP_REQUESTS):
            client.send(ITEM, index)


def run_scenario(client: Client) -> None:
    time.sleep(GAP_S)
    with client.phase("scenario"):
        for operation in OPERATIONS:
            for index in range(operation.count):
                client.send(operation, index)
        time.sleep(GAP_S)


def run_outage(client: Client, database: DatabaseRelay) -> None:
    """Send one request per second, without waiting for the responses."""
    time.sleep(GAP_S)
    with ThreadPoolExecutor(max_workers=TIMEOUT_S) as pool:

        def send_for(phase: str, duration_s: int) -> None:
            with client.phase(phase):
                for index in range(duration_s):
                    pool.submit(client.send, ITEM, index)
                    time.sleep(1)

        send_for("healthy", HEALTHY_S)
        database.stop()
        send_for("outage", OUTAGE_S)
        database.start()
        send_for("recovered", RECOVERED_S)
