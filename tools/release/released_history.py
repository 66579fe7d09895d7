"""Scenario that makes a release store history which cannot be rebuilt from spans.

It continues on a copy of the data of released_incidents.py. The incident of ``till`` is
acknowledged, ``florist`` fails while the webhook is unreachable, and all spans expire.
"""

import shutil
import socket
import sqlite3
import time
from contextlib import closing
from pathlib import Path
from typing import Any

from released_install import Installation, fetch_json, wait_until
from released_traffic import TRAFFIC_S, send_deployment


def run_history(release: Installation, start_s: int) -> dict[str, Any]:
    """Run the scenario; return the incidents, and the error groups before the expiry."""
    data, rules = release.cwd / "history", release.cwd / "history-alerts.yaml"
    shutil.copytree(release.cwd / "incidents", data)
    window = f"start={start_s}&end={start_s + 2 * TRAFFIC_S}"
    listing = f"/api/zs/incidents?{window}"
    command = (
        *(release.python, "-m", "zerostate.stack", "--data", data.name),
        *("--otlp-http", "0", "--otlp-grpc", "0", "--ui", "0", "--ready-json"),
        *("--alerts", rules),
    )
    release.environ["ZEROSTATE_KEEP_INCIDENTS"] = "50y"
    # A bound socket that never listens refuses connections and reserves the port.
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        webhook_url = f"http://127.0.0.1:{closed.getsockname()[1]}/alerts"
        rules.write_text(f"webhook: {webhook_url}\nnotify: [incidents]\n")
        with release.serve(*command) as stack:
            url = stack["ui"]
            newest = fetch_json(url + listing)["incidents"][0]["id"]
            fetch_json(f"{url}/api/zs/triage/incidents/{newest}/acknowledge", "POST")
            send_deployment(stack["otlp_http"], start_s, "florist")
            wait_until(lambda: fetch_json(url + "/api/zs/alerts")["webhook"]["waiting"])
            errors = fetch_json(f"{url}/api/zs/errors?{window}")["groups"]
        release.environ["ZEROSTATE_KEEP"] = "1s"
        with release.serve(*command) as stack:
            url = stack["ui"]
            wait_until(lambda: not fetch_json(url + "/api/services")["data"])
            # These requests start the rounds that notice the expiry.
            wait_until(lambda: fetch_json(url + listing) and not _has_summaries(data))
            fetch_json(f"{url}/api/zs/errors?{window}")
            incidents = fetch_json(url + listing)["incidents"]
    del release.environ["ZEROSTATE_KEEP"], release.environ["ZEROSTATE_KEEP_INCIDENTS"]
    return {
        "start_unix_s": start_s,
        "stopped_unix_s": int(time.time()),
        "incidents": incidents,
        "error_groups": errors,
    }


def _has_summaries(data: Path) -> bool:
    uri = f"{(data / 'incidents.db').as_uri()}?mode=ro"
    with closing(sqlite3.connect(uri, uri=True)) as database:
        return bool(database.execute("select 1 from summaries").fetchall())
