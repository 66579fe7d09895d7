"""OTLP/HTTP export with JSON encoding."""

import gzip
import json

import pytest

from kit.export.receiver import Receiver, Reply
from zerostate import TelemetryConfig
from zerostate.telemetry import TelemetryHandle
from zerostate.telemetry.export import HttpTarget
from zerostate.telemetry.export.batch import (
    ExportSuccess,
    Outcome,
    PermanentFailure,
    RetryableFailure,
)
from zerostate.telemetry.settings.effective import resolve

LONG_S = 20
JSON = {"Content-Type": "application/json; charset=utf-8"}


def test_environment_selects_json_protocol() -> None:
    with Receiver() as receiver:
        environ = {
            "OTEL_SERVICE_NAME": "shop",
            "OTEL_EXPORTER_OTLP_PROTOCOL": "http/json",
            "OTEL_EXPORTER_OTLP_COMPRESSION": "gzip",
            "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{receiver.port}",
        }
        with TelemetryHandle(resolve(TelemetryConfig(), environ)) as telemetry:
            telemetry.get_tracer("scope").start_span("order").end()

    [request] = receiver.requests
    assert request.path == "/v1/traces"
    assert request.headers["content-type"] == "application/json"
    [resource] = json.loads(gzip.decompress(request.body))["resourceSpans"]
    assert resource["scopeSpans"][0]["spans"][0]["name"] == "order"


@pytest.mark.parametrize(
    ("status", "body", "outcome"),
    [
        (200, "{}", ExportSuccess()),
        (200, "[1]", ExportSuccess()),
        (200, "{", ExportSuccess()),
        (200, '{"partialSuccess": 1}', ExportSuccess()),
        (
            200,
            '{"partialSuccess": {"rejectedSpans": "2", "errorMessage": "too\\nold"}}',
            ExportSuccess(2, "too old"),
        ),
        (200, '{"partialSuccess": {"rejectedSpans": 2}}', ExportSuccess(2)),
        (200, '{"partialSuccess": {"rejectedSpans": -2}}', ExportSuccess()),
        (400, '{"code": 3, "message": "no"}', PermanentFailure("400", "HTTP 400: no")),
        (503, '{"message": 5}', RetryableFailure("503", "HTTP 503")),
    ],
    ids=range(9),
)
def test_json_response_is_parsed(status: int, body: str, outcome: Outcome) -> None:
    with Receiver(Reply(status, JSON, body.encode())) as receiver:
        transport = HttpTarget(url=receiver.url, is_json=True).open()
        assert transport.send(transport.prepare(b""), LONG_S) == outcome
        transport.close()
