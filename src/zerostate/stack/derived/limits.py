"""The limits of the time and the space that derived data may take."""

import math
from typing import Final, NamedTuple

from zerostate.stack.store.capabilities.window_sample import STEP_S, STEP_SPANS

MAX_UNSAMPLED_SPANS: Final = STEP_SPANS * 60 // STEP_S
"""A minute with more spans is read as a sample."""

SLICE_S: Final = 5
"""A backlog is summarised for this long, and then evaluated, so that new data does not wait."""

LIVE_S: Final = 240
"""Telemetry of at most this age does not count against the slice. Steady traffic changes it
in every round, so a busy stack would never get to the backlog."""

FINE_S: Final = 3 * 3_600
"""The age up to which all summaries are kept. Detection in minutes looks back two hours."""


class Retention(NamedTuple):
    """How long summaries and incidents are stored. Both last at least as long as their spans."""

    keep_s: float = math.inf
    keep_incidents_s: float = math.inf
    disk_bytes: float = math.inf
