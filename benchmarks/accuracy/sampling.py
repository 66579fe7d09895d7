"""Head sampling of a recording, as the ratio sampler of Python's SDK does it.

The decision depends on the last 64 bits of the trace id, and leaves no mark in the spans.
"""

from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from zerostate.stack.otlp.running_reports import HEARTBEAT_KEY, HeartbeatRequest

_RANDOM_BYTES = 8


def sampled_body(signal: str, body: bytes, ratio: float) -> bytes:
    """Return an export request without the spans of dropped traces; it may be empty."""
    if signal == "traces":
        return _sampled_spans(body, ratio)
    if signal == "logs" and HEARTBEAT_KEY.encode() in body:
        # These records contain running spans, and only a sampled span is reported.
        request = HeartbeatRequest(body)
        return request.with_spans([_sampled_spans(e, ratio) for e in request.spans])
    return body


def _sampled_spans(body: bytes, ratio: float) -> bytes:
    bound = round(ratio * 256**_RANDOM_BYTES)
    sampled = TracesData()
    for resource in TracesData.FromString(body).resource_spans:
        for scope in resource.scope_spans:
            for index in reversed(range(len(scope.spans))):
                if (
                    int.from_bytes(scope.spans[index].trace_id[-_RANDOM_BYTES:])
                    >= bound
                ):
                    del scope.spans[index]
        if any(scope.spans for scope in resource.scope_spans):
            sampled.resource_spans.append(resource)
    return sampled.SerializeToString()
