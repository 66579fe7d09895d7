"""The exporters that prevent a shared backend, and the correction of a span's events."""

from dataclasses import replace

import pytest

from unit.node.spans.test_backend import Host
from zerostate import TelemetryConfig
from zerostate.node.spans import messages_pb2 as pb
from zerostate.node.spans.backend import Backend
from zerostate.node.spans.clocks import shift
from zerostate.telemetry.settings.effective import resolve


@pytest.mark.parametrize(
    ("exporters", "has_identity"), [(("otlp",), True), (("otlp", "console"), False)]
)
async def test_backend_has_no_identity_with_a_second_exporter(exporters, has_identity):
    config = resolve(TelemetryConfig(otlp_endpoint="127.0.0.1:1"))
    network = Host("127.0.0.1", "127.0.0.1")
    backend = Backend(replace(config, exporters=exporters), None, None, network)

    assert (await backend.identity(None) is not None) == has_identity


def test_events_are_shifted_with_their_span():
    span = pb.Span(start_time_unix_nano=110, end_time_unix_nano=130)
    event = span.events.add(time_unix_nano=120)

    shift(span, -100)

    assert (span.start_time_unix_nano, span.end_time_unix_nano) == (10, 30)
    assert event.time_unix_nano == 20
