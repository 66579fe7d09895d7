"""The comparison of a service's spans with the requests that its metrics count."""

import math
from typing import Final

COMPARED_MINUTES: Final = 10
MIN_COMPARED_MINUTES: Final = 3
"""Metrics are usually exported once a minute, so they blur the requests of fewer minutes."""

_MIN_STORED_REQUESTS: Final = 20
"""With fewer, many minutes have no span. Leaving those out would exaggerate the stored share."""

_MIN_COVERED_RATIO: Final = 0.8
"""Metrics with a smaller share of the requests omit some, such as those of other instances."""

_MAX_EXCESS_RATIO: Final = 2.0
_CHANCE_DEVIATIONS: Final = 5.0
"""The factor, and the standard deviations, by which more spans are kept than a ratio explains."""

_MIN_MISSING_RATIO: Final = 3.0
_MIN_MISSING_REQUESTS: Final = 100
"""A smaller difference can come from excluded routes, or from a few lost exports."""


def confirms_ratio(ratio: float, stored: float, counted: float) -> bool | None:
    """Return whether `stored` requests can be a ratio of those `counted`, or None if that is open."""
    if stored < _MIN_STORED_REQUESTS or counted < _MIN_COVERED_RATIO * stored:
        return None
    expected = counted * ratio
    if _MIN_COVERED_RATIO * stored <= expected:
        return True
    # A high ratio is refuted once the absence of sampling is the closer explanation.
    is_excessive = stored > expected * min(ratio**-0.5, _MAX_EXCESS_RATIO)
    deviation = math.sqrt(expected * (1 - ratio))
    if is_excessive and stored > expected + _CHANCE_DEVIATIONS * deviation:
        return False
    return None


def lacks_spans(weighted: float, counted: float) -> bool:
    """Return whether metrics have `counted` far more requests than the `weighted` spans."""
    return counted >= max(
        _MIN_MISSING_RATIO * weighted, weighted + _MIN_MISSING_REQUESTS
    )
