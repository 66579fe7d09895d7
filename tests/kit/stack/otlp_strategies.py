"""Hypothesis strategies for the OTLP object model."""

from hypothesis import strategies as st

from zerostate.stack.otlp import (
    Event,
    Link,
    Resource,
    ResourceSpans,
    Scope,
    ScopeSpans,
    Span,
    Status,
    ValueMap,
)

texts = st.text(st.characters(exclude_categories=["Cs"]), max_size=8)
u32 = st.integers(0, 2**32 - 1)
u64 = st.integers(0, 2**64 - 1)
_scalars = (
    texts
    | st.booleans()
    | st.integers(-(2**63), 2**63 - 1)
    | st.floats(allow_nan=False)
    | st.binary(max_size=8)
    | st.none()
)
values = st.recursive(
    _scalars,
    lambda inner: (
        st.lists(inner, max_size=3).map(tuple)
        | st.lists(st.tuples(texts, inner), max_size=3).map(
            lambda pairs: ValueMap(tuple(pairs))
        )
    ),
    max_leaves=4,
)
attributes = st.lists(st.tuples(texts, values), max_size=2).map(tuple)


def ids(length_bytes: int) -> st.SearchStrategy[bytes]:
    """Return a strategy for mostly valid and occasionally malformed ids."""
    good = st.binary(min_size=length_bytes, max_size=length_bytes).filter(any)
    bad = st.just(bytes(length_bytes)) | st.binary(max_size=length_bytes + 1)
    return st.integers(0, 7).flatmap(lambda dice: good if dice else bad)


def _tuples(strategy: st.SearchStrategy[object], size: int = 2):
    return st.lists(strategy, max_size=size).map(tuple)


_spans = st.builds(
    Span,
    trace_id=ids(16),
    span_id=ids(8),
    parent_span_id=st.just(b"") | ids(8),
    trace_state=texts,
    flags=u32,
    name=texts,
    kind=st.integers(0, 5) | st.just(77),
    start_ns=u64,
    end_ns=u64,
    attributes=attributes,
    dropped_attributes_count=u32,
    events=_tuples(st.builds(Event, u64, texts, attributes, u32), 1),
    dropped_events_count=u32,
    links=_tuples(st.builds(Link, ids(16), ids(8), texts, attributes, u32, u32)),
    dropped_links_count=u32,
    status=st.builds(Status, texts, st.integers(0, 2)),
)

requests = _tuples(
    st.builds(
        ResourceSpans,
        st.builds(Resource, attributes, u32),
        _tuples(
            st.builds(
                ScopeSpans,
                st.builds(Scope, texts, texts, attributes, u32),
                _tuples(_spans),
                texts,
            )
        ),
        texts,
    )
)
"""Complete requests, which may contain malformed ids."""
