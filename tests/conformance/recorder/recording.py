"""The recording of several setups at the same time."""

import logging
import threading
import time
from collections import Counter
from contextlib import ExitStack

from conformance.recorder import traffic
from conformance.recorder.client import Client
from conformance.recorder.deployment import Deployment, Ports, deployed
from conformance.recorder.output import write_recording
from conformance.recorder.servers import shared_servers
from conformance.setups import Setup

FLUSH_S = 11
"""Two periods of a batch span processor with default settings."""

logger = logging.getLogger(__name__)


def record(setups: list[Setup], *, with_outage: bool) -> list[str]:
    """Record the setups, and return the names of those that failed."""
    remaining = [setup.name for setup in setups]

    def finish(deployment: Deployment, client: Client) -> None:
        _record_one(deployment, client, with_outage=with_outage)
        remaining.remove(deployment.setup.name)

    with shared_servers(remaining), ExitStack() as running:
        threads = []
        for index, setup in enumerate(setups):
            logger.info("%s: starting", setup.name)
            try:
                deployment = running.enter_context(deployed(setup, Ports(index)))
            except SystemExit as error:
                logger.error("%s: %s", setup.name, error)
                continue
            client = Client(setup.protocol, deployment.port)
            traffic.warm_up(client)
            # As a daemon, the thread does not delay an interruption.
            thread = threading.Thread(
                target=finish, args=[deployment, client], daemon=True
            )
            thread.start()
            threads.append(thread)
        for thread in threads:
            thread.join()
    return remaining


def _record_one(deployment: Deployment, client: Client, *, with_outage: bool) -> None:
    setup = deployment.setup
    traffic.run_scenario(client)
    _log_statuses(setup, client)
    if with_outage and not setup.remedies:
        traffic.run_outage(client, deployment.database)
        _log_statuses(setup, client)
    time.sleep(FLUSH_S)
    if not any(export.signal == "traces" for export in deployment.exports):
        raise RuntimeError(f"{setup.name} sent no spans; check its OTLP protocol")
    write_recording(setup, client, deployment.exports)
    logger.info(
        "%s: recorded %d bytes", setup.name, setup.telemetry_path.stat().st_size
    )


def _log_statuses(setup: Setup, client: Client) -> None:
    statuses = Counter(status for *_, status in client.requests)
    logger.info("%s: statuses %s", setup.name, dict(statuses))
