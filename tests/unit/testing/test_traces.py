"""`assert_trace` and `SpanRecorder`."""

import pytest
from opentelemetry.trace import SpanKind

from zerostate.testing import SpanRecorder, assert_trace


@pytest.fixture
def recorder():
    recorder = SpanRecorder()
    tracer = recorder.provider.get_tracer("t")
    with tracer.start_as_current_span("root"):
        with tracer.start_as_current_span("a", kind=SpanKind.CLIENT):
            pass
        tracer.start_span("b").end()
    return recorder


def test_matching_tree_passes(recorder):
    assert_trace(
        recorder.spans,
        """
        root
          a CLIENT
          b
        """,
    )


@pytest.mark.parametrize(
    "expected", ["root", "root\n  b\n  a CLIENT", "root\n  a\n  b"]
)
def test_different_tree_fails(recorder, expected):
    with pytest.raises(AssertionError, match="trace mismatch"):
        assert_trace(recorder.spans, expected)


def test_span_with_missing_parent_is_marked(recorder):
    assert_trace([recorder.named("b")], "b remote-parent")


def test_named_requires_exactly_one_match(recorder):
    with pytest.raises(LookupError, match="0 spans called 'x'"):
        recorder.named("x")
