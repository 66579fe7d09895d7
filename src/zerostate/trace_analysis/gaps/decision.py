"""The gaps that the observations of a service suggest."""

import re
from typing import Final

from zerostate.trace_analysis.gaps.kinds import GapKind
from zerostate.trace_analysis.gaps.observation import Observations

MIN_BROKEN_TRACES: Final = 3
MIN_BROKEN_RATIO: Final = 0.25
"""Fewer traces lose spans to a crash or an aborted request, which no setting prevents."""

MIN_DROPPED: Final = 3
"""Callers leave now and then, whereas a panic recurs in one operation."""

_PROXY_SCOPE: Final = re.compile(r"(?i)\b(?:traefik|nginx|envoy|haproxy|kong|apisix)\b")
_BROWSER: Final = "webjs"


def suspected_gaps(seen: Observations) -> list[GapKind]:
    """Return the gaps of a sample. The caller must confirm that other spans lack the facts too."""
    if seen.is_peer or seen.language == _BROWSER or _is_proxy(seen):
        return []
    kinds = seen.expected - seen.received
    if seen.unknown_callers - seen.drivers:
        kinds.discard(GapKind.CALLS)
    if seen.unexplained or _may_hide_panics(seen):
        kinds.add(GapKind.EXCEPTIONS)
    limit = max(MIN_BROKEN_TRACES, MIN_BROKEN_RATIO * seen.settled_traces)
    if seen.broken_traces >= limit:
        kinds.add(GapKind.PARENTS)
    return [kind for kind in GapKind if kind in kinds]


def _may_hide_panics(seen: Observations) -> bool:
    is_recurring = max(seen.dropped.values(), default=0) >= MIN_DROPPED
    return is_recurring and not seen.records_panics


def _is_proxy(seen: Observations) -> bool:
    is_application = seen.received & {GapKind.ROUTES, GapKind.QUERIES}
    if seen.forwards and not is_application:
        return True
    return any(map(_PROXY_SCOPE.search, seen.scopes))
