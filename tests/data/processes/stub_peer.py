"""Stub peer for demo tests: accepts every request and exports one span per task.

STUB_TASK selects the outcome of a task: ``hangs``, ``fails``, or success by default.
"""

import http.client
import json
import os
import secrets
import signal
import socketserver
import sys
import time
from pathlib import Path

TRACE_ID, SPAN_ID = secrets.token_hex(16), secrets.token_hex(8)
IDS = {"trace_id": TRACE_ID, "task_id": "task-" + "0" * 32}
TASK = {"id": IDS["task_id"], "outcome": "ok", "output_sha256": None}
config: dict[str, str] = {}
started_ns: list[int] = []


def export() -> None:
    """Export the span of the started task, if any."""
    if not started_ns:
        return
    span = {
        "traceId": TRACE_ID,
        "spanId": SPAN_ID,
        "name": "task.run",
        "startTimeUnixNano": str(started_ns[0]),
        "endTimeUnixNano": str(time.time_ns()),
    }
    name = {"key": "service.name", "value": {"stringValue": config["service_name"]}}
    resource = {"attributes": [name]}
    group = {"resource": resource, "scopeSpans": [{"spans": [span]}]}
    address = config["otlp_endpoint"].removeprefix("http://")
    connection = http.client.HTTPConnection(address, timeout=10)
    headers = {"Content-Type": "application/json"}
    body = json.dumps({"resourceSpans": [group]})
    connection.request("POST", "/v1/traces", body, headers)
    if connection.getresponse().status != http.client.OK:
        raise RuntimeError("the stack did not take the span")


class Handler(socketserver.StreamRequestHandler):
    """Handler for one control request."""

    def handle(self) -> None:
        method = json.loads(self.rfile.readline())["method"]
        if method == "submit":
            self.run_task()
        else:
            if method == "flush":
                export()
            self.say({"result": {}})

    def run_task(self) -> None:
        started_ns.append(time.time_ns())
        self.say({"progress": {"stage": "task.started", "text": "begun", "data": IDS}})
        match os.environ.get("STUB_TASK"):
            case "hangs":
                self.rfile.read()
            case "fails":
                data = {**IDS, "task": {**TASK, "outcome": "trap"}}
                error = {"code": "trap", "message": "it trapped", "data": data}
                self.say({"error": error})
            case _:
                self.say({"result": {**IDS, "task": TASK}})

    def say(self, document: object) -> None:
        self.wfile.write(json.dumps(document).encode() + b"\n")


class Server(socketserver.ThreadingUnixStreamServer):
    daemon_threads = True


def end(_number: int, _frame: object) -> None:
    export()
    os._exit(0)


def main() -> None:
    path = Path(sys.argv[sys.argv.index("--config") + 1])
    config.update(json.loads(path.read_text()))
    signal.signal(signal.SIGTERM, end)
    socket = Path(config["data_dir"]) / "control.sock"
    # The demo restarts its peers after a port conflict, which leaves a stale socket.
    socket.unlink(missing_ok=True)
    with Server(str(socket), Handler) as server:
        ready = {"peer_id": config["service_name"], "addresses": ["/stub"]}
        line = json.dumps({"event": "ready", **ready, "control": str(socket)})
        print(line, flush=True)  # noqa: T201  # readiness line
        server.serve_forever()
