"""A committed recording: what the client saw, and what the application sent."""

import json
import lzma
from collections.abc import Iterator
from typing import NamedTuple

from conformance.scenario import DISCONNECTED, SLOW, Operation
from conformance.setups import Setup
from zerostate.units import NS_PER_S

_OUTCOMES = {
    **dict.fromkeys((200, 202, "OK"), "succeeded"),
    **dict.fromkeys((404, "UNIMPLEMENTED", DISCONNECTED), "rejected"),
}
_NESTING = {
    "resourceSpans": ("scopeSpans", "spans"),
    "resourceLogs": ("scopeLogs", "logRecords"),
}
_TIME_FIELDS = ("startTimeUnixNano", "timeUnixNano", "observedTimeUnixNano")
_STATUS_KEYS = ("http.response.status_code", "http.status_code", "status")
_ERROR = 2
_MARGIN_S = 1
"""Some SDKs derive timestamps from a monotonic clock, so they differ from the client's."""


class Request(NamedTuple):
    time_s: float
    route: str
    duration_s: float
    status: int | str

    @property
    def outcome(self) -> str:
        return _OUTCOMES.get(self.status, "failed")


class Period(NamedTuple):
    start_s: float
    end_s: float

    def includes(self, time_s: float) -> bool:
        return self.start_s - _MARGIN_S <= time_s <= self.end_s + _MARGIN_S


class Recorded:
    def __init__(self, setup: Setup) -> None:
        self.setup = setup
        record = json.loads(setup.client_path.read_text())
        self.requests = [Request(*row) for row in record["requests"]]
        self.phases = {
            name: Period(times["start"], times["end"])
            for name, times in record["phases"].items()
        }

    def count(self, operation: Operation | None = None, outcome: str = "") -> int:
        """Count requests of the scenario."""
        return sum(
            self.phases["scenario"].includes(request.time_s)
            for request in self.requests
            if operation is None or request.route == operation.route
            if not outcome or request.outcome == outcome
        )

    def hides_disconnects(self, service: str) -> bool:
        """Tell whether a service reports abandoned requests as plain successes.

        Many servers do not notice that a client has left, so no reader of their spans can.
        """
        statuses = [
            _attributes(span).get(key)
            for span in self._spans(service)
            if any(value.endswith(SLOW.target) for value in _attributes(span).values())
            and span.get("status", {}).get("code") != _ERROR
            for key in _STATUS_KEYS
        ]
        return "200" in statuses

    def _spans(self, service: str) -> Iterator[dict]:
        for export in self.exports(self.phases["scenario"]):
            for resource in export.get("resourceSpans", ()):
                if _attributes(resource["resource"])["service.name"] == service:
                    for scope in resource["scopeSpans"]:
                        yield from scope["spans"]

    def exports(self, period: Period) -> Iterator[dict]:
        """Yield an export request for each signal, with what started in the period."""
        text = lzma.decompress(self.setup.telemetry_path.read_bytes())
        exports = [json.loads(line) for line in text.splitlines()]
        for signal, (scopes, items) in _NESTING.items():
            resources = [each for export in exports for each in export.get(signal, ())]
            for resource in resources:
                for scope in resource.get(scopes, ()):
                    scope[items] = [
                        item
                        for item in scope.get(items, ())
                        if period.includes(_time_s(item))
                    ]
            if resources:
                yield {signal: resources}


def _time_s(item: dict) -> float:
    times_ns = (int(item.get(field, 0)) for field in _TIME_FIELDS)
    return next(filter(None, times_ns), 0) / NS_PER_S


def _attributes(item: dict) -> dict[str, str]:
    return {
        attribute["key"]: str(value)
        for attribute in item.get("attributes", ())
        for value in attribute.get("value", {}).values()
    }
