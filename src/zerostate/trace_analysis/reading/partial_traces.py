"""The mark of a span that a process kept for its outcome, although its trace was not sampled.

The other processes of such a trace have dropped their healthy work, so the span's parent and the
server spans of its calls may be missing.
"""

from typing import Final

PARTIAL_KEY: Final = "zerostate"
PARTIAL_VALUE: Final = "partial"
"""The member ``zerostate=partial`` of the span's tracestate. It is exported, but never propagated."""
