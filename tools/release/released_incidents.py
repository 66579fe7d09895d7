"""Scenario that makes a release report incidents and store triage state.

It has a data directory of its own, because detection needs minutes of traffic. The
database of ``library`` was slow and has recovered; ``till`` has failed since its last
deployment. One error group is resolved, one is ignored, and a service is silenced.
"""

import json
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any, Final
from urllib.parse import urlencode

from released_install import Installation, fetch_json, wait_until
from released_traffic import TRAFFIC_S, send_deployment, send_slow_database

_DECISIONS: Final = {"card expired": "resolved", "shelf is empty": "ignored"}
"""The status that each error group gets, by its message."""

_SILENCE: Final = {
    "labels": json.dumps({"service": "kiosk"}),
    "duration": "365d",
    "comment": "Closed for renovation",
}

_NOTIFICATIONS: Final = 3
"""The start of both incidents, and the end of one."""


def run_incidents(release: Installation) -> dict[str, Any]:
    """Run the scenario; return its notifications and the release's API responses."""
    rules = release.cwd / "incident-alerts.yaml"
    with _webhook() as (webhook_url, alerts):
        rules.write_text(f"webhook: {webhook_url}\nnotify: [incidents]\n")
        with release.serve(
            *(release.python, "-m", "zerostate.stack", "--data", "incidents"),
            *("--otlp-http", "0", "--otlp-grpc", "0", "--ui", "0", "--ready-json"),
            *("--alerts", rules),
        ) as stack:
            url, start_s = stack["ui"], int(time.time()) - TRAFFIC_S
            send_slow_database(stack["otlp_http"], start_s, list(_DECISIONS))
            send_deployment(stack["otlp_http"], start_s, "till")
            window = f"start={start_s}&end={start_s + 2 * TRAFFIC_S}"
            _triage(url, window)
            wait_until(lambda: len(alerts) >= _NOTIFICATIONS)
            # A notification that is still queued would rightly be sent again.
            status_url = url + "/api/zs/alerts"
            wait_until(lambda: not fetch_json(status_url)["webhook"]["waiting"])
            responses = _responses(url, window)
    return {
        "start_unix_s": start_s,
        "stopped_unix_s": int(time.time()),
        "notifications": alerts,
        "responses": responses,
    }


@contextmanager
def _webhook() -> Iterator[tuple[str, list[dict[str, Any]]]]:
    """Yield the URL of a webhook that accepts everything, and the alerts it received."""
    alerts: list[dict[str, Any]] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            alerts.extend(json.loads(body)["alerts"])
            self.send_response(HTTPStatus.NO_CONTENT)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/alerts", alerts
        finally:
            server.shutdown()


def _triage(url: str, window: str) -> None:
    groups = fetch_json(f"{url}/api/zs/errors?{window}")["groups"]
    ids = {group["message"]: group["id"] for group in groups}
    for message, status in _DECISIONS.items():
        path = f"/api/zs/triage/errors/{ids[message]}?status={status}&{window}"
        fetch_json(url + path, "POST")
    fetch_json(f"{url}/api/zs/triage/silences/add?{urlencode(_SILENCE)}", "POST")


def _responses(url: str, window: str) -> dict[str, Any]:
    """Return the incidents, the error groups and the silences, by request path."""
    listing = f"/api/zs/incidents?{window}"
    paths = [listing, f"/api/zs/errors?{window}", "/api/zs/triage/silences"]
    for incident in fetch_json(url + listing)["incidents"]:
        link = f"/api/zs/incidents/{incident['id']}"
        paths += [link, f"{link}/changes"]
    return {path: fetch_json(url + path) for path in paths}
