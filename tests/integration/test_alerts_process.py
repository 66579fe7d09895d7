"""Alert delivery from a real stack process that is killed at each step."""

import http.server
import json
import queue
import random
import threading
import time
from contextlib import contextmanager

import httpx
import pytest

from kit.processes.stack import StackProcess, run_stack

pytestmark = pytest.mark.e2e

_TIMEOUT_S = 30.0
_RANGE_S = 10
"""Longer than stack startup; otherwise the alert would resolve and fire again."""

_RULES = """
webhook: http://127.0.0.1:{port}/hook
groups:
  - name: tests
    interval: 1s
    query_offset: 0s
    rules:
      - alert: Failures
        expr: ({{ status = error }} | rate()) / ({{ }} | rate()) > 0.5
        range: {range_s}s
"""


class _Webhook:
    """A webhook that queues each notification and responds with a scripted status."""

    def __init__(self) -> None:
        self.messages: queue.Queue[str] = queue.Queue()
        self.statuses: queue.Queue[int] = queue.Queue()
        webhook = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                length = int(self.headers["Content-Length"])
                webhook.messages.put(json.loads(self.rfile.read(length))["status"])
                status = webhook.statuses.get()
                if status:
                    self.send_response(status)
                    self.send_header("Content-Length", "0")
                    self.end_headers()

            def log_message(self, *_arguments: object) -> None:
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.port = self.server.server_address[1]
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def receive(self) -> str:
        return self.messages.get(timeout=_TIMEOUT_S)


@pytest.fixture
def webhook():
    server = _Webhook()
    yield server
    server.statuses.put(0)
    server.server.shutdown()
    server.server.server_close()


class _Traffic:
    """A background thread that sends spans to the current stack."""

    def __init__(self) -> None:
        self.address = ""
        self.fails = True
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_error: object) -> None:
        self._stop.set()
        self._thread.join()

    def _run(self) -> None:
        with httpx.Client() as client:
            while not self._stop.wait(0.2):
                try:
                    client.post(self.address + "/v1/traces", json=self._span())
                except (httpx.TransportError, httpx.UnsupportedProtocol):
                    # The stack is being killed or started.
                    continue

    def _span(self) -> dict:
        now_ns = time.time_ns()
        span = {
            "traceId": f"{now_ns:032x}",
            "spanId": f"{now_ns:016x}",
            "name": "order",
            "startTimeUnixNano": str(now_ns),
            "endTimeUnixNano": str(now_ns + 1),
            "status": {"code": 2 if self.fails else 0},
        }
        return {"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]}


def test_notifications_are_delivered_across_crashes(tmp_path, webhook):
    rules = tmp_path / "alerts.yaml"
    rules.write_text(_RULES.format(port=webhook.port, range_s=_RANGE_S))

    @contextmanager
    def run(traffic):
        with StackProcess(tmp_path / "data", "--alerts", str(rules)) as stack:
            traffic.address = stack.ready["otlp_http"]
            yield stack

    with _Traffic() as traffic:
        # Killed before "firing" is acknowledged: it is resent.
        with run(traffic) as stack:
            assert webhook.receive() == "firing"
            stack.kill()
        webhook.statuses.put(0)
        with run(traffic) as stack:
            webhook.statuses.put(200)
            assert webhook.receive() == "firing"
            _wait_until(stack, lambda status: status["webhook"]["waiting"] == 0)
            health = stack.get("/healthz")
            del health["incidentEvaluator"], health["ongoingIncidents"]
            assert health == {"status": "ok", "firingAlerts": 1}
            # Killed after the acknowledgement: it is not resent.
            stack.kill()
        traffic.fails = False
        with run(traffic) as stack:
            # Killed before "resolved" is acknowledged: it is resent.
            assert webhook.receive() == "resolved"
            stack.kill()
        webhook.statuses.put(0)
        with run(traffic) as stack:
            webhook.statuses.put(200)
            assert webhook.receive() == "resolved"
            _wait_until(stack, lambda status: status["webhook"]["waiting"] == 0)
            [rule] = stack.get("/api/zs/alerts")["rules"]

    assert rule["state"] == "resolved"
    assert webhook.messages.empty()


def _wait_until(stack, predicate) -> None:
    deadline_s = time.monotonic() + _TIMEOUT_S
    while not predicate(stack.get("/api/zs/alerts")):
        assert time.monotonic() < deadline_s
        time.sleep(0.05)


_MANY_FAILURES = """
groups:
  - name: tests
    interval: 1s
    query_offset: 0s
    rules:
      - {alert: Many, expr: "{ status = error } | count_over_time() > 1000"}
"""


def test_rules_and_queries_count_with_inferred_weights(tmp_path):
    rules = tmp_path / "alerts.yaml"
    rules.write_text(_MANY_FAILURES)
    rng, first_ns = random.Random(0), time.time_ns() - 205 * 10**9
    spans = [
        {
            "traceId": f"{rng.getrandbits(64):016x}{rng.getrandbits(64) // 10:016x}",
            "spanId": f"{1:016x}",
            "name": "order",
            "startTimeUnixNano": str(first_ns + number * 10**9),
            "endTimeUnixNano": str(first_ns + number * 10**9 + 1),
            "status": {"code": 2},
        }
        for number in range(200)
    ]

    with StackProcess(tmp_path / "data", "--alerts", str(rules)) as stack:
        body = {"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]}
        httpx.post(
            stack.ready["otlp_http"] + "/v1/traces", json=body
        ).raise_for_status()
        _wait_until(stack, lambda status: status["rules"][0]["state"] == "firing")
        [alert] = stack.get("/api/zs/alerts")["rules"][0]["alerts"]
        params = {"q": "{ } | count_over_time()", "since": "1h", "estimate": "true"}
        [series] = stack.get("/tempo/api/metrics/query", **params)["series"]

    assert (alert["value"], alert["annotations"]["estimated"]) == (2_000, "true")
    assert (series["value"], series["estimated"]) == (2_000, True)


def test_invalid_rules_file_fails_startup(tmp_path):
    rules = tmp_path / "alerts.yaml"
    rules.write_text("groups:\n  - nam: a\n")

    code, errors = run_stack(tmp_path / "data", "--alerts", str(rules))

    assert code == 1
    assert f"{rules}: line 2: group: name is missing" in errors
