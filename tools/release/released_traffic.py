"""Traffic with incidents, at one request per second and service."""

import hashlib
from typing import Any, Final

from released_records import post_otlp

TRAFFIC_S: Final = 300

_SLOW_SECONDS: Final = range(120, 180)
_DEPLOYED_S: Final = 240
_ERROR_INTERVAL_S: Final = 45
"""Isolated errors are this far apart, so that they are not an incident."""

_NS_PER_MS: Final = 10**6
_NS_PER_S: Final = 10**9
_SERVER: Final = 2
_CLIENT: Final = 3
_STATUS_ERROR: Final = 2
_WARNING: Final = 13
_DATABASE: Final = {"db.system": "postgresql", "server.address": "db"}


def send_slow_database(otlp_url: str, start_s: int, errors: list[str]) -> None:
    """Send a past slowdown of ``library``, with a warning and a gauge that change with it.

    Before it, one request fails with each of the messages in `errors`.
    """
    failures = {at * _ERROR_INTERVAL_S: text for at, text in enumerate(errors, 1)}
    spans, records, points = [], [], []
    for second in range(TRAFFIC_S):
        is_slow, at_s = second in _SLOW_SECONDS, start_s + second
        query_ms = (400 if is_slow else 8) + second % 3
        request = _request("library", at_s, query_ms + 5, failures.get(second))
        query = _request("library", at_s, query_ms, None) | {
            "spanId": request["traceId"][16:],
            "parentSpanId": request["spanId"],
            "name": "SELECT",
            "kind": _CLIENT,
            "attributes": _attributes(_DATABASE),
        }
        spans += [request, query]
        stamp = {"timeUnixNano": str(at_s * _NS_PER_S)}
        if second % 5 == 0:
            points.append(stamp | {"asDouble": 9.5 if is_slow else 1.5})
            if is_slow:
                body = {"stringValue": "query is slow"}
                records.append(stamp | {"severityNumber": _WARNING, "body": body})
    gauge = {"name": "queries.active", "gauge": {"dataPoints": points}}
    resource = {"attributes": _attributes({"service.name": "library"})}
    post_otlp(otlp_url, "logs", "Logs", {"logRecords": records}, resource)
    post_otlp(otlp_url, "metrics", "Metrics", {"metrics": [gauge]}, resource)
    post_otlp(otlp_url, "traces", "Spans", {"spans": spans}, resource)


def send_deployment(otlp_url: str, start_s: int, service: str) -> None:
    """Send the requests of a service whose second version fails all of them."""
    for version, seconds, error in (
        ("1", range(_DEPLOYED_S), None),
        ("2", range(_DEPLOYED_S, TRAFFIC_S), "price list is missing"),
    ):
        spans = [_request(service, start_s + at, 10 + at % 3, error) for at in seconds]
        names = {"service.name": service, "service.version": version}
        resource = {"attributes": _attributes(names)}
        post_otlp(otlp_url, "traces", "Spans", {"spans": spans}, resource)


def _request(
    service: str, at_s: int, duration_ms: int, error: str | None
) -> dict[str, Any]:
    trace_id = hashlib.sha256(f"{service} {at_s}".encode()).hexdigest()[:32]
    return {
        "traceId": trace_id,
        "spanId": trace_id[:16],
        "name": "GET /books",
        "kind": _SERVER,
        "startTimeUnixNano": str(at_s * _NS_PER_S),
        "endTimeUnixNano": str(at_s * _NS_PER_S + duration_ms * _NS_PER_MS),
        "status": {"code": _STATUS_ERROR, "message": error} if error else {},
    }


def _attributes(values: dict[str, str]) -> list[dict[str, Any]]:
    return [
        {"key": key, "value": {"stringValue": value}} for key, value in values.items()
    ]
