"""The test message, which bypasses the queue and the silences."""

import asyncio
import secrets
from collections.abc import Sequence
from contextlib import aclosing
from typing import Final

from zerostate.clock import Clock
from zerostate.stack.alerts.destinations import Destination
from zerostate.stack.alerts.notifications import NAME_LABEL, TEST, Notification
from zerostate.stack.alerts.transports.clients import Clients
from zerostate.stack.alerts.transports.failures import DeliveryError

_SUMMARY: Final = "Test notification from ZeroState; no action is needed."


async def send_tests(
    destinations: Sequence[Destination], page_url: str, clock: Clock
) -> list[str]:
    """Make one attempt at each destination, and return its error or an empty string."""
    clients, now_ns = Clients(clock), clock.wall_ns()
    # Alertmanager would take a test with the labels of the last one for its renewal.
    labels = {NAME_LABEL: TEST, "id": secrets.token_hex(4)}

    async def send(destination: Destination) -> str:
        environment = destination.settings.environment
        own = labels | ({"environment": environment} if environment else {})
        message = Notification("firing", own, {"summary": _SUMMARY}, now_ns)
        payload = destination.payload([message], page_url, now_ns)
        async with aclosing(clients.open(destination)) as client:
            try:
                await client.post(payload)
            except DeliveryError as error:
                return str(error)
        return ""

    return await asyncio.gather(*map(send, destinations))
