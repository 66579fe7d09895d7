"""The error groups that an incident explains, which need no notification of their own.

The notification of an error group waits 45 s, in case an incident opens that explains
the error. Such an error is reported by itself only if it recurs outside an incident
within 24 hours.
"""

from collections.abc import Sequence
from typing import Final

from zerostate.stack.error_groups.schemas import ErrorGroup
from zerostate.stack.error_groups.triage import ErrorTriage
from zerostate.stack.incidents.schemas import Incident
from zerostate.stack.selection.window import Window
from zerostate.stack.store import Reader
from zerostate.units import NS_PER_S

_MARGIN_NS: Final = 10 * NS_PER_S
"""The uncertainty of an incident's start and end: one step of the detection."""

_BEFORE_NS: Final = 600 * NS_PER_S
"""An error that also occurred this shortly before an incident is not its symptom."""

_MAX_SEARCHED_NS: Final = 3_600 * NS_PER_S

_MAX_LISTED: Final = 5


def covers(incident: Incident, environment: str, service: str, at_ns: int) -> bool:
    """Return whether an error occurred while an incident caused errors in its service."""
    start_ns, end = int(incident["startTimeUnixNano"]), incident["endTimeUnixNano"]
    return (
        (incident["failedRequests"] > 0 or incident["effect"] == "failing")
        and environment == incident["environment"]
        and service in names_of(incident)
        and start_ns - _MARGIN_NS <= at_ns <= int(end or at_ns) + _MARGIN_NS
    )


async def explained_errors(
    incident: Incident,
    others: Sequence[Incident],
    reader: Reader,
    errors: ErrorTriage,
    now_ns: int,
) -> list[str]:
    """Return a line for each of the groups that began with an incident, worst first.

    A group that one of the `others` explains better is omitted.

    Raises:
        ZeroStateError: A query failed.
    """
    if not incident["failedRequests"] and incident["effect"] != "failing":
        return []
    end_ns = int(incident["endTimeUnixNano"] or now_ns) + _MARGIN_NS
    start_ns = max(int(incident["startTimeUnixNano"]), end_ns - _MAX_SEARCHED_NS)
    environment = incident["environment"]
    first_ns = start_ns - _BEFORE_NS
    if start_ns > int(incident["startTimeUnixNano"]):
        first_ns = start_ns
    window = await Window.load(reader, (first_ns, end_ns), environment)
    lines = [
        describe(group)
        for group in (await errors.groups(window, waits=False)).body["groups"]
        if group["status"] != "ignored" and _belongs_to(group, incident, others)
    ]
    if len(lines) > _MAX_LISTED:
        lines[_MAX_LISTED:] = [f"… and {len(lines) - _MAX_LISTED:,} more"]
    return lines


def _belongs_to(
    group: ErrorGroup, incident: Incident, others: Sequence[Incident]
) -> bool:
    """Prefer the incident whose cause has the error, and then the one that began with it."""
    service = group["service"]
    first_ns = int(group["firstInRangeUnixNano"])

    def distance(each: Incident) -> tuple[bool, int]:
        lag_ns = abs(first_ns - int(each["startTimeUnixNano"]))
        return each["causes"][0]["name"] != service, max(lag_ns, _MARGIN_NS)

    candidates = (
        e
        for e in (incident, *others)
        if covers(e, incident["environment"], service, first_ns)
    )
    return min(candidates, key=distance, default=None) is incident


def describe(group: ErrorGroup) -> str:
    title, message = group["title"], group["message"]
    # The message may be just the type of the exception.
    return title if message in title else f"{title}: {message}"


def names_of(incident: Incident) -> set[str]:
    return {
        incident["series"]["service"],
        *(each["name"] for each in incident["causes"]),
        *(each["name"] for each in incident["path"]),
        *(each["service"] for each in incident["operations"]),
    }
