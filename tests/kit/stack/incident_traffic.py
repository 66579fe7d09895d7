"""Simulated traffic with faults, at times that a stack with the real clock evaluates."""

import time
from dataclasses import replace

import httpx

from kit.stack.spans import T0_NS, batch
from kit.stack.traffic import DATABASE, during, traffic

PAST_S = int(time.time()) // 3600 * 3600 - 3 * 3600
"""A full hour, so that every run has the same steps, and its incidents have long ended."""

FAULTS = during(100, 130, query_fails=True), during(400, 440, cache=2_500)
CAUSES = ["redis://cache", DATABASE]
"""The first causes of the incidents of `FAULTS`, as they are listed."""


def export(url, *faults, start_s=PAST_S, first_s=0, length_s=600):
    """Send a request per second to an OTLP/HTTP endpoint. Times are relative to `start_s`."""
    shift_ns = round(start_s * 10**9) - T0_NS

    def shifted(scope):
        spans = (
            replace(
                each, start_ns=each.start_ns + shift_ns, end_ns=each.end_ns + shift_ns
            )
            for each in scope.spans
        )
        return replace(scope, spans=tuple(spans))

    groups = traffic(*faults, first_s=first_s, length_s=length_s, rate=1).resource_spans
    moved = (
        replace(of, scope_spans=tuple(map(shifted, of.scope_spans))) for of in groups
    )
    httpx.post(
        f"{url}/v1/traces",
        content=batch(*moved).payload,
        headers={"Content-Type": "application/x-protobuf"},
        timeout=300,
    ).raise_for_status()


def incidents_at(url):
    """Return the incidents of the last day, once a stack has evaluated all its spans."""
    while True:
        response = httpx.get(f"{url}/api/zs/incidents?since=1d", timeout=300)
        body = response.raise_for_status().json()
        assert body["state"] != "failed", body["notice"]
        # The request itself waits for the evaluation.
        if body["state"] != "lagging":
            return body["incidents"]


def causes_of(incidents):
    return [each["causes"][0]["name"] for each in incidents]
