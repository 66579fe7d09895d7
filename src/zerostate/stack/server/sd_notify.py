"""Tells systemd that the stack is ready, alive or ending, as sd_notify(3) does."""

import asyncio
import logging
import os
import socket
from collections.abc import Mapping
from typing import Final, final

from zerostate.units import NS_PER_S, NS_PER_US

_log: Final = logging.getLogger(__name__)


@final
class Supervisor:
    """Whoever started this process and wants to know how it is; often nobody."""

    def __init__(self, environ: Mapping[str, str] = os.environ) -> None:
        address = environ.get("NOTIFY_SOCKET", "")
        # "@" stands for the zero byte of a name that is no file's.
        self._address = f"\0{address[1:]}" if address.startswith("@") else address
        watched = environ.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
        limit_us = environ.get("WATCHDOG_USEC", "") if watched else ""
        self._limit_s = (
            int(limit_us) * NS_PER_US / NS_PER_S if limit_us.isdecimal() else 0.0
        )

    def tell(self, state: str) -> None:
        """Send a state such as ``READY=1``. Nothing happens if nobody listens."""
        if not self._address:
            return
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sending:
                sending.setblocking(False)
                sending.sendto(state.encode(), self._address)
        except OSError as error:
            _log.warning("NOTIFY_SOCKET: cannot say %s: %s", state, error.strerror)

    async def tell_alive(self) -> None:
        """Say again and again that the event loop turns, if somebody counts on it."""
        while self._limit_s:
            self.tell("WATCHDOG=1")
            await asyncio.sleep(self._limit_s / 2)
