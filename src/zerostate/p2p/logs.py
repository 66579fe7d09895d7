"""Suppression of libp2p's own logging."""

import logging
from pathlib import PurePath
from typing import Final

LIBP2P_LOGGERS: Final = ("libp2p", "multiaddr")
"""Loggers of libp2p, which logs routine events such as disconnects as errors."""


_NULL_HANDLER: Final = logging.NullHandler()


def quiet_libp2p_logs() -> None:
    """Suppress libp2p's logging; ZeroState logs the relevant events itself.

    Call this at startup unless verbose logging is requested. Idempotent.
    """
    for name in LIBP2P_LOGGERS:
        logger = logging.getLogger(name)
        logger.propagate = False
        # Without any handler, Python's last resort would write to stderr.
        logger.addHandler(_NULL_HANDLER)
        logger.setLevel(logging.CRITICAL + 1)
    # Some libp2p modules log to the root logger; this filter affects only direct calls.
    logging.getLogger().addFilter(_is_not_libp2p)


def keep_libp2p_quiet() -> None:
    """Reapply `quiet_libp2p_logs` if it is in effect.

    Call this after importing libp2p, which resets its logger's level and handlers.
    """
    if _is_not_libp2p in logging.getLogger().filters:
        quiet_libp2p_logs()


def _is_not_libp2p(record: logging.LogRecord) -> bool:
    return "libp2p" not in PurePath(record.pathname).parent.parts
