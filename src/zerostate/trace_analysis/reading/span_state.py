"""The state of a span that has been reported but not yet exported."""

from enum import StrEnum
from typing import Final

STATE_ATTRIBUTE: Final = "zerostate.span.state"
"""Attribute that the stack adds to such a span. Its duration is the elapsed time."""


class SpanState(StrEnum):
    RUNNING = "running"
    ABANDONED = "abandoned"
    """Its heartbeats stopped; the duration extends to the last one."""
    ENDED = "ended"
    """It has ended, and the exported span is expected shortly."""
