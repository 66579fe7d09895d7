"""Export requests with given text or values in each place, also those that protobuf rejects."""

from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from zerostate.stack.otlp import ValueMap
from zerostate.stack.otlp.protobuf_encode import encode_attributes, encode_value
from zerostate.stack.otlp.wire_fields import delimited_field

IDS = {"trace_id": b"t" * 16, "span_id": b"s" * 8}


def model(value):
    """Convert dictionaries and lists to the stack's values."""
    if isinstance(value, dict):
        return ValueMap(tuple((key, model(item)) for key, item in value.items()))
    return tuple(map(model, value)) if isinstance(value, list | tuple) else value


def attributes(values):
    return list(encode_attributes(model(values).entries))


def traces(*spans, resource=(), scope=()):
    scopes = [{"scope": dict(scope), "spans": [IDS | span for span in spans]}]
    group = {"resource": {"attributes": resource}, "scope_spans": scopes}
    return TracesData(resource_spans=[group]).SerializeToString()


def logs(*records):
    timed = [{"time_unix_nano": 1} | record for record in records]
    group = {"scope_logs": [{"log_records": timed}]}
    return LogsData(resource_logs=[group]).SerializeToString()


def metrics(*points):
    metric = {"name": "jobs", "gauge": {"data_points": points}}
    group = {"scope_metrics": [{"metrics": [metric]}]}
    return MetricsData(resource_metrics=[group]).SerializeToString()


def requests_with(text):
    """Return the signal and a request for each place that can hold `text`."""
    note = attributes({"note": text})
    return {
        "span name": ("traces", traces({"name": text})),
        "status": ("traces", traces({"status": {"message": text}})),
        "attribute": ("traces", traces({"attributes": note})),
        "event": ("traces", traces({"events": [{"attributes": note}]})),
        "link": ("traces", traces({"links": [IDS | {"attributes": note}]})),
        "resource": ("traces", traces({}, resource=note)),
        "scope": ("traces", traces({}, scope={"attributes": note})),
        "array": ("traces", traces({"attributes": attributes({"a": [1, text]})})),
        "bytes": ("traces", traces({"attributes": attributes({"a": text.encode()})})),
        "log body": ("logs", logs({"body": encode_value(text)})),
        "log map": ("logs", logs({"body": encode_value(model({"a": {"b": text}}))})),
        "log attribute": ("logs", logs({"attributes": note})),
        "data point": ("metrics", metrics({"attributes": note})),
    }


def nested_attribute(depth, text=b"x"):
    """Return a ``KeyValue`` whose value is `depth` maps deep."""
    value = delimited_field(0x0A, text)
    for _ in range(depth):
        pair = delimited_field(0x0A, b"k") + delimited_field(0x12, value)
        value = delimited_field(0x32, delimited_field(0x0A, pair))
    return delimited_field(0x0A, b"deep") + delimited_field(0x12, value)


def request_of(items):
    """Return a request with the serialized spans or log records `items`."""
    scope = b"".join(delimited_field(0x12, item) for item in items)
    return delimited_field(0x0A, delimited_field(0x12, scope))
