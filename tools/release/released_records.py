"""Requests that make a release store metrics, a running span and a deletion."""

import json
import time
from typing import Any, Final
from urllib.request import Request, urlopen

from released_install import TIMEOUT_S, Installation

DELETED_TRACE_ID: Final = "de" * 16
RUNNING_TRACE_ID: Final = "ac" * 16
METRICS: Final = ("orders", "queue.length", "checkout.duration", "payload.size")

_NS_PER_S: Final = 10**9
_CUMULATIVE: Final = 2
_RESOURCE: Final = {
    "attributes": [{"key": "service.name", "value": {"stringValue": "till"}}]
}


def send_metrics(otlp_url: str, start_s: int, seconds: range) -> None:
    """Send one point of each metric type for each of `seconds` after `start_s`."""

    def points(second: int) -> list[dict[str, Any]]:
        time_ns = str((start_s + second) * _NS_PER_S)
        times = {"startTimeUnixNano": str(start_s * _NS_PER_S), "timeUnixNano": time_ns}
        # Deleting this trace makes the stack seal the points into a segment.
        exemplar = {"timeUnixNano": time_ns, "asInt": 1, "traceId": DELETED_TRACE_ID}
        exemplars = [exemplar] if second == 1 else []
        total = times | {"count": 3 * second, "sum": 4.5 * second}
        counts = [second, 2 * second]
        return [
            times | {"asInt": 2 * second, "exemplars": exemplars},
            times | {"asDouble": second / 2},
            total | {"explicitBounds": [1.0], "bucketCounts": counts},
            total | {"scale": 0, "positive": {"offset": -1, "bucketCounts": counts}},
        ]

    kinds = ("sum", "gauge", "histogram", "exponentialHistogram")
    fields = {"aggregationTemporality": _CUMULATIVE, "isMonotonic": True}
    columns = zip(*map(points, seconds), strict=True)
    metrics = [
        {"name": name, kind: fields | {"dataPoints": column}}
        for name, kind, column in zip(METRICS, kinds, columns, strict=True)
    ]
    post_otlp(otlp_url, "metrics", "Metrics", {"metrics": metrics})


def delete_trace(release: Installation, otlp_url: str, ui_url: str) -> None:
    """Store a trace and delete it, which leaves the deletion's record for a day."""
    span = _span(DELETED_TRACE_ID, "sign up") | {"endTimeUnixNano": str(time.time_ns())}
    post_otlp(otlp_url, "traces", "Spans", {"spans": [span]})
    release.zerostate("trace", "delete", DELETED_TRACE_ID, "--yes", "--url", ui_url)


def report_running_span(otlp_url: str) -> None:
    """Send the heartbeat of a span that never ends."""
    attributes = {
        "partial.event": "heartbeat",
        "partial.frequency": "5000ms",
        "partial.body.type": "json/v1",
    }
    scope = {"spans": [_span(RUNNING_TRACE_ID, "stocktaking")]}
    traces = {"resourceSpans": [{"scopeSpans": [scope]}]}
    record = {
        "timeUnixNano": str(time.time_ns()),
        "body": {"stringValue": json.dumps(traces)},
        "attributes": [
            {"key": key, "value": {"stringValue": value}}
            for key, value in attributes.items()
        ],
    }
    post_otlp(otlp_url, "logs", "Logs", {"logRecords": [record]})


def _span(trace_id: str, name: str) -> dict[str, str]:
    return {
        "traceId": trace_id,
        "spanId": trace_id[:16],
        "name": name,
        "startTimeUnixNano": str(time.time_ns() - _NS_PER_S),
    }


def post_otlp(
    otlp_url: str,
    signal: str,
    noun: str,
    scope: dict[str, Any],
    resource: dict[str, Any] = _RESOURCE,
) -> None:
    """Send the contents of one scope as OTLP/JSON, and fail if any are rejected."""
    body = {f"resource{noun}": [{"resource": resource, f"scope{noun}": [scope]}]}
    request = Request(  # noqa: S310  # loopback
        f"{otlp_url}/v1/{signal}",
        json.dumps(body).encode(),
        {"Content-Type": "application/json"},
    )
    with urlopen(request, timeout=TIMEOUT_S) as response:  # noqa: S310  # loopback
        if rejected := json.load(response).get("partialSuccess"):
            raise RuntimeError(f"the release rejected {signal}: {rejected}")
