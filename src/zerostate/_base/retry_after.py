"""Parsing of the ``Retry-After`` header."""

from time import time
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from datetime import datetime

MAX_RETRY_AFTER_S: Final = 3600.0
"""Upper limit for a server-requested delay; a longer one is assumed to be a mistake."""


def parse_retry_after(text: str, now: "datetime | None" = None) -> float | None:
    """Return the delay in a ``Retry-After`` header in seconds, or None if it is invalid.

    `text` is a number of seconds, or an HTTP date relative to `now` (RFC 9110, section
    10.2.3). The delay is clamped to 0..`MAX_RETRY_AFTER_S`.
    """
    text = text.strip()
    if not text:
        return None
    if text.isascii() and text.isdigit():
        return min(float(text[:10]), MAX_RETRY_AFTER_S)
    try:
        # These modules would add an eighth to the library's memory, and dates are rare.
        from datetime import UTC  # noqa: PLC0415  # see above
        from email.utils import parsedate_to_datetime  # noqa: PLC0415  # see above

        then = parsedate_to_datetime(text)
    # The traced program may have its own module named `email`.
    except (ImportError, OverflowError, ValueError):
        return None
    then_s = then.replace(tzinfo=then.tzinfo or UTC).timestamp()
    wait_s = then_s - (time() if now is None else now.timestamp())
    return min(max(wait_s, 0.0), MAX_RETRY_AFTER_S)
