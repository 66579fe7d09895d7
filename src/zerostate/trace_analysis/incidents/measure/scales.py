"""The logarithmic histogram buckets, or levels, of each measured quantity."""

import math
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.reading.columns.spans import Array

LEVELS_PER_OCTAVE: Final = 4
MAX_LEVEL: Final = 79


class Scale(NamedTuple):
    """What counts as abnormal: `ratio` times the median, and at least `margin` more.

    A value of `maximum` is abnormal, even if it is the median.
    """

    margin: float
    ratio: float = 2
    maximum: float = math.inf

    def limit(self, usual: Array | float) -> Array:
        limits = np.maximum(usual * self.ratio, usual + self.margin)
        return np.asarray(np.minimum(limits, self.maximum))

    def level(self, values: Array | float) -> Array:
        octaves = np.log2(np.maximum(np.asarray(values, float) / self.margin, 0.25)) + 2
        levels = np.minimum(octaves * LEVELS_PER_OCTAVE + 1e-6, MAX_LEVEL)
        return np.asarray(levels, np.int64)

    def value(self, levels: Array | float) -> Array:
        """Return the lower bound of each histogram bucket."""
        return np.asarray(self.margin * 2.0 ** (levels / LEVELS_PER_OCTAVE - 2))


TIME: Final = Scale(margin=0.02)
WAIT: Final = Scale(margin=1.0)
"""Queues exist to absorb short waits."""

CALLS: Final = Scale(margin=2, ratio=2.5)
OCCURRENCE: Final = Scale(margin=0.1, maximum=0.9)
"""Ones are far above this margin, which adds evidence if the baseline has only zeros."""
