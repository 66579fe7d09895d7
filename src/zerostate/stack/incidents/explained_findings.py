"""The findings that are symptoms of an incident, rather than problems of their own."""

import math
from collections import Counter
from collections.abc import Sequence
from typing import Final

from zerostate.stack.findings.schemas import RankedFinding
from zerostate.stack.incidents.schemas import Incident
from zerostate.trace_analysis.findings.finding import FindingKind
from zerostate.units import NS_PER_S

_MIN_SHARE: Final = 0.8
"""The share of a finding's requests that must lie within incidents."""

_SLACK_NS: Final = 5 * NS_PER_S
"""A request that is in flight when an incident starts suffers from it, too."""

_WAITS: Final = (
    FindingKind.SLOW_QUERY,
    FindingKind.CONNECTION_WAIT,
    FindingKind.RETRY_STORM,
    FindingKind.RETRIED_MODEL_CALL,
    FindingKind.INCOMPLETE_TRACE,
)
"""Any fault can cause these. The other kinds are properties of the code or of some requests."""

_MECHANISMS: Final = {
    "latency_regression": ("deployment",),
    "slow_attribute": ("deployment", "instance", "host", "zone"),
}


def explaining_incident(
    finding: RankedFinding, incidents: Sequence[Incident]
) -> str | None:
    """Return the id of the incident that explains a finding, if there is one."""
    # Where incidents overlap, the one that began last is the more specific.
    candidates = sorted(
        (each for each in incidents if _can_cause(each, finding)),
        key=lambda each: -int(each["startTimeUnixNano"]),
    )
    times = finding.get("timesUnixNano", [])
    votes = Counter(
        next((each["id"] for each in candidates if _covers(each, int(at))), None)
        for at in times
    )
    votes.pop(None, None)
    if not votes or votes.total() < _MIN_SHARE * len(times):
        return None
    return votes.most_common(1)[0][0]


def _covers(incident: Incident, at_ns: int) -> bool:
    end = incident["endTimeUnixNano"]
    start_ns = int(incident["startTimeUnixNano"]) - _SLACK_NS
    return start_ns <= at_ns <= (int(end) if end else math.inf)


def _can_cause(incident: Incident, finding: RankedFinding) -> bool:
    affected = sum(
        each["affected"]
        for each in incident["operations"]
        if (each["service"], each["operation"])
        == (finding["service"], finding["operation"])
    )
    mechanism = incident["mechanism"]["kind"] if incident["mechanism"] else ""
    if mechanisms := _MECHANISMS.get(finding["kind"]):
        # Such a finding has the time of only one request, but an exact count.
        return mechanism in mechanisms and 2 * affected >= finding["affected"]
    return affected > 0 and (
        finding["kind"] in _WAITS
        or incident["effect"] == "more_calls"
        or mechanism in ("deployment", "more_calls")
    )
