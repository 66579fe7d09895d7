"""A client that exports telemetry to a stack and reads its incidents."""

import json
import math
import time
import urllib.error
import urllib.request
from dataclasses import dataclass
from http import HTTPStatus

from benchmarks.support.servers import Server

TIMEOUT_S = 300
LAG_BACKOFF_S = 1
POLL_S = 20
"""The stack evaluates incidents at least this often."""


@dataclass(frozen=True)
class Report:
    id: str
    start_s: float
    end_s: float
    """Infinite while the incident lasts."""
    cause: str
    summary: str


def export(stack: Server, signal: str, body: bytes, encoding: str = "x-protobuf"):
    request = urllib.request.Request(
        f"http://127.0.0.1:{stack.otlp_http_port}/v1/{signal}",
        body,
        {"Content-Type": f"application/{encoding}"},
    )
    while True:
        try:
            urllib.request.urlopen(request, timeout=TIMEOUT_S).close()
        except urllib.error.HTTPError as error:
            busy = (HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.SERVICE_UNAVAILABLE)
            if error.code not in busy:
                raise
            time.sleep(1)
        else:
            return


def evaluated_incidents(url: str, timeout_s: float = TIMEOUT_S) -> list[dict]:
    """Query until the evaluation has caught up, because a replay can outrun it."""
    deadline_s = time.monotonic() + timeout_s
    while True:
        with urllib.request.urlopen(url, timeout=TIMEOUT_S) as response:
            result = json.load(response)
        if result.get("state") != "lagging":
            return result["incidents"]
        if time.monotonic() >= deadline_s:
            raise SystemExit(f"The evaluation still lags after {timeout_s} s: {url}")
        time.sleep(LAG_BACKOFF_S)


def reports(stack: Server, start_s: float, end_s: float) -> list[Report]:
    """Return the incidents of a time range, oldest first."""
    url = f"{stack.query_url}/api/zs/incidents?start={int(start_s)}&end={int(end_s)}"
    incidents = evaluated_incidents(url)
    found = (
        Report(
            incident["id"],
            int(incident["startTimeUnixNano"]) / 1e9,
            float(incident.get("endTimeUnixNano") or math.inf) / 1e9,
            incident["causes"][0]["name"] if incident["causes"] else "",
            incident["summary"],
        )
        for incident in incidents
    )
    return sorted(found, key=lambda report: report.start_s)


def listing(server: Server, since: str = "7d") -> dict:
    url = f"{server.query_url}/api/zs/incidents?since={since}"
    with urllib.request.urlopen(url, timeout=TIMEOUT_S) as response:
        return json.load(response)


def await_evaluation(server: Server) -> None:
    evaluated_incidents(f"{server.query_url}/api/zs/incidents?since=7d", math.inf)
