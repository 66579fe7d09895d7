"""File descriptors: how many there are, and what happens when they run out."""

import asyncio
import errno
import logging
import os
import resource
from typing import Final, final

MAX_OPEN: Final = 32_768
"""Most descriptors used, whatever the system allows: an idle connection takes some
8 KiB of memory."""

SPARE: Final = 512
"""Descriptors that connections leave to the store's files, and to those that come before
others can be closed."""

_OUT_OF_DESCRIPTORS: Final = (errno.EMFILE, errno.ENFILE)

_log: Final = logging.getLogger(__name__)


@final
class Descriptors:
    """The process's file descriptors.

    The system always gives the lowest number that is free, so that a high one tells that
    few are left.
    """

    def __init__(self, limit: int) -> None:
        """Reckon with `limit` descriptors."""
        limit = min(limit, MAX_OPEN)
        self.for_connections: Final = limit - min(SPARE, limit // 2)
        """How many descriptors connections may use."""
        self._limit = limit
        self._told = False

    @classmethod
    def of_process(cls) -> "Descriptors":
        """Raise the process's soft limit as far as it may go, and reckon with that."""
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        except (OSError, ValueError) as error:
            _log.warning("cannot raise the limit of open files: %s", error)
            return cls(soft)
        return cls(hard)

    def count_excess(self) -> int:
        """Return how many more are in use than connections may have, and 0 if none."""
        try:
            lowest_free = os.open(os.devnull, os.O_RDONLY)
        except OSError as error:
            if error.errno not in _OUT_OF_DESCRIPTORS:
                raise
            lowest_free = self._limit
        else:
            os.close(lowest_free)
        excess = lowest_free - self.for_connections
        if excess > 0:
            self._tell_low()
        return max(0, excess)

    def _tell_low(self) -> None:
        # Once, for it would happen all the time.
        if not self._told:
            self._told = True
            _log.warning(
                "%d open files and connections are allowed, and nearly all in use: "
                "connections idle for longest are closed for new ones; raise the hard "
                "limit (ulimit -Hn) to keep them",
                self._limit,
            )

    def handle_loop_error(
        self, loop: asyncio.AbstractEventLoop, context: dict[str, object]
    ) -> None:
        """Handle what an event loop reports, for `loop.set_exception_handler`.

        asyncio reports each connection that it cannot accept, hundreds at a time, and
        tries again after a second.
        """
        error = context.get("exception")
        if isinstance(error, OSError) and error.errno in _OUT_OF_DESCRIPTORS:
            self._tell_low()
        else:
            loop.default_exception_handler(context)
