"""The mark of a span that a process kept for its outcome, although its trace was not sampled.

The other processes of such a trace have dropped their healthy work, so the span's parent and the
server spans of its calls may be missing.
"""

import re
from typing import Final

PARTIAL_KEY: Final = "zerostate"
PARTIAL_VALUE: Final = "partial"
"""The member ``zerostate=partial`` of the span's tracestate. It is exported, but never propagated."""

PARTIAL_PATTERN: Final = f"(?:^|,)[ \t]*{PARTIAL_KEY}={PARTIAL_VALUE}[ \t\n]*(?:,|$)"
"""Matches a tracestate with that member. Python and RE2 interpret it identically."""

_PARTIAL: Final = re.compile(PARTIAL_PATTERN)


def is_partial(trace_state: str) -> bool:
    """Return whether a span's tracestate marks its trace as partial."""
    return _PARTIAL.search(trace_state) is not None
