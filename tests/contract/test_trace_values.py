"""Contract tests for the values of attributes in the traces of some spans."""

import pytest

from kit.stack.recording import Recording, http
from kit.stack.spans import T0_NS
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.capabilities.analysis import SpanRange
from zerostate.stack.store.queries import trace_values
from zerostate.stack.traceql.parser import condition_of


@pytest.mark.parametrize("max_named_traces", [0, 100])
@pytest.mark.parametrize("condition", ['work:name = "GET /cart"', 'name = "GET /cart"'])
def test_values_come_from_any_span_of_a_matching_trace(
    query_store, monkeypatch, condition, max_named_traces
):
    monkeypatch.setattr(trace_values, "_MAX_NAMED_TRACES", max_named_traces)
    spans = Recording()
    failed = spans.add("web GET /cart", 1, facts=http(500))
    inner = {"parent": failed, "kind": SpanKind.INTERNAL}
    spans.add("web load", 20, facts={"user.id": 2**60 + 1}, **inner)
    healthy = spans.add("web GET /cart", 2, facts={"tenant.id": "acme"})
    spans.add("web POST /pay", 3, facts={"user.id": 5})
    selected = SpanRange(condition_of(condition), T0_NS, T0_NS + 10 * 10**9)
    arguments = (
        selected,
        condition_of("span:outcome = failed"),
        ["user.id", "tenant.id"],
    )

    found = query_store(
        [spans.batch()], lambda reader: reader.analysis.trace_values(*arguments, 60)
    )

    assert set(found.counts) == {(failed.trace_id, 1, 1), (healthy.trace_id, 1, 0)}
    assert {tuple(each.values()) for each in found.values.to_pylist()} == {
        (failed.trace_id, T0_NS + 20 * 10**9, "web", str(2**60 + 1), None),
        (healthy.trace_id, healthy.start_ns, "web", None, "acme"),
    }
    assert found.is_complete
