"""Request and batch builders for pipeline tests."""

from zerostate.stack.otlp import (
    Resource,
    ResourceSpans,
    Scope,
    ScopeSpans,
    Span,
    decode_protobuf,
)
from zerostate.stack.otlp.protobuf_encode import encode_protobuf
from zerostate.stack.pipelines.span_batch import SpanBatch

NO_RESOURCE = Resource()


def request(*spans: Span, resource: Resource = NO_RESOURCE) -> bytes:
    """Return a serialized export request with `spans`."""
    scope = ScopeSpans(Scope("test"), spans)
    return encode_protobuf([ResourceSpans(resource, (scope,))])


def batch(*spans: Span, resource: Resource = NO_RESOURCE) -> SpanBatch:
    """Return `spans` as a decoded batch."""
    decoded, _ = SpanBatch.decode(request(*spans, resource=resource))
    assert decoded is not None
    return decoded


def spans_of(body: bytes) -> list:
    """Return each span with its resource and scope, ignoring how they are grouped."""
    return [
        (block.resource, block.schema_url, scope.scope, scope.schema_url, span)
        for block in decode_protobuf(body).batch.resource_spans
        for scope in block.scope_spans
        for span in scope.spans
    ]
