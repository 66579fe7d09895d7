"""The two modes in which a stack receives a recording: imported and live."""

import math
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from benchmarks.accuracy.exports import Export, Telemetry
from benchmarks.accuracy.matching import Notification, Report
from benchmarks.accuracy.recordings import RecordingError
from benchmarks.accuracy.virtual_stack import VirtualClock, VirtualStack, virtual_stack
from zerostate.stack.alerts.alerting import NEWS_INTERVAL_S
from zerostate.units import NS_PER_S

IMPORT_AGE_S = 86_400
"""The age of a recording when it is imported. It is fixed, so scores ignore the date."""


async def imported_reports(telemetry: Telemetry) -> list[Report]:
    """Store all telemetry before the first round, and return the listed incidents."""
    start_ns = (telemetry.first_span_s - 1) * NS_PER_S
    end_ns = (int(telemetry.end_s) + 1) * NS_PER_S
    async with virtual_stack(VirtualClock(end_ns + IMPORT_AGE_S * NS_PER_S)) as stack:
        for exports in _exports_by_round(telemetry).values():
            # Heartbeats are timed by their arrival, so an import cannot use them.
            await stack.write(exports, with_heartbeats=False)
        await stack.evaluate()
        listing = await stack.listing.incidents((start_ns, end_ns), waits=False)
    if not listing["complete"]:
        raise RecordingError(f"the incidents are incomplete: {listing['notice']}")
    last_span_ns = telemetry.last_span_s * NS_PER_S
    return [
        Report(
            id=incident["id"],
            start_s=int(incident["startTimeUnixNano"]) / NS_PER_S,
            end_s=int(incident["endTimeUnixNano"] or last_span_ns) / NS_PER_S,
            cause=incident["causes"][0]["name"] if incident["causes"] else "",
            summary=incident["summary"],
            failed_requests=incident["failedRequests"],
            reasons=_claims(incident),
            is_estimated=incident["estimated"],
        )
        for incident in listing["incidents"]
    ]


async def live_notifications(telemetry: Telemetry) -> list[Notification]:
    """Store each export when it arrived, and return what a webhook receives."""
    exports = _exports_by_round(telemetry)
    first, last = min(exports), max(*exports, _next_round(telemetry.end_s))
    interval_ns = NEWS_INTERVAL_S * NS_PER_S
    clock = VirtualClock((first - 1) * interval_ns)
    async with virtual_stack(clock) as stack:
        for number in range(first, last + 1):
            clock.now_ns = number * interval_ns
            await stack.write(exports.get(number, []), with_heartbeats=True)
            await stack.evaluate()
            await stack.notify()
        return [await _with_final_state(stack, each) for each in stack.notifications]


async def _with_final_state(stack: VirtualStack, sent: Notification) -> Notification:
    """Add the count and the reasons of the linked incident, which change without a message."""
    if sent.event is None:
        return sent
    incident = await stack.listing.incident(sent.report.id, waits=False)
    if not incident:
        return sent
    report = replace(
        sent.report,
        failed_requests=incident["failedRequests"],
        reasons=(*sent.report.reasons, *_claims(incident)),
        is_estimated=incident["estimated"],
    )
    return replace(sent, report=report)


def _claims(incident: Mapping[str, Any]) -> tuple[str, ...]:
    return tuple(reason["text"] for reason in incident.get("reasons", []))


def _exports_by_round(telemetry: Telemetry) -> dict[int, list[Export]]:
    exports = defaultdict(list)
    for export in telemetry.exports:
        exports[_next_round(export.arrival_s)].append(export)
    return exports


def _next_round(time_s: float) -> int:
    return math.ceil(time_s / NEWS_INTERVAL_S)
