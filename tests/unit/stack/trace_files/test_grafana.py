"""Grafana's trace downloads, and timestamp shifting."""

import io
import json

from zerostate.stack.trace_files import latest_time_ns, read_trace_file, shifted

_START_NS = 1_700_000_000_123_456_000


def _download(**fields):
    span = {
        "traceId": "0" * 16 + "ab" * 8,
        "spanId": "cd" * 8,
        "parentSpanId": "0" * 16,
        "name": "GET",
        "kind": "SPAN_KIND_SERVER",
        "startTimeUnixNano": _START_NS,
        "endTimeUnixNano": _START_NS + 2000,
        "status": {"code": None, "message": ""},
    }
    scope = {"instrumentationLibrary": {"name": "web"}, "spans": [span | fields]}
    document = {"batches": [{"instrumentationLibrarySpans": [scope]}]}
    [portion] = read_trace_file(io.BytesIO(json.dumps(document, indent=2).encode()))
    return portion


def _scope(portion):
    return portion.batch.resource_spans[0].scope_spans[0]


def test_legacy_field_names_are_read():
    scope = _scope(_download())

    [span] = scope.spans
    assert scope.scope.name == "web"
    assert (span.parent_span_id, span.kind, span.start_ns) == (b"", 2, _START_NS)


def test_javascript_values_and_short_link_ids_are_converted():
    attributes = [
        {"key": "map", "value": {"stringValue": {"a": 1}}},
        {"key": "large", "value": {"intValue": 1e30}},
        {"key": "small", "value": {"intValue": 200}},
    ]
    links = [{"traceId": "ef" * 8, "spanId": "12" * 8}]
    [span] = _scope(_download(attributes=attributes, links=links)).spans

    assert dict(span.attributes) == {"map": '{"a": 1}', "large": 1e30, "small": 200}
    assert span.links[0].trace_id.hex() == "0" * 16 + "ef" * 8


def test_shift_applies_to_events():
    portion = shifted(_download(events=[{"timeUnixNano": _START_NS + 5000}]), -7)

    assert _scope(portion).spans[0].events[0].time_ns == _START_NS + 4993
    assert latest_time_ns(portion) == _START_NS + 4993
