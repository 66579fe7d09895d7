"""The conditions that narrow a search keep every span that can decide an outcome or a name."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kit.stack.mixed_senders import mixed_traces
from kit.stack.plain_analysis import class_of
from zerostate.stack.store.evaluation import TraceTree
from zerostate.stack.store.evaluation.span_classes import SpanClasses
from zerostate.stack.store.evaluation.values import span_matches
from zerostate.stack.store.model.batches import traces_of
from zerostate.stack.traceql.parser import condition_of
from zerostate.stack.traceql.syntax import Intrinsic
from zerostate.trace_analysis.reading.named_spans import may_name_work
from zerostate.trace_analysis.reading.requests import OUTSIDE_REQUESTS
from zerostate.trace_analysis.reading.signs import Sign

pytestmark = pytest.mark.property

_SIGNS = {"failed": Sign.OF_FAILED, "rejected": Sign.OF_REJECTED}


def _has_match(condition, tree):
    return condition is not None and any(
        span_matches(condition, row, tree) for row in tree.spans
    )


@given(st.randoms(use_true_random=True))
def test_trace_of_unsuccessful_work_has_a_sign(random):
    trees = list(map(TraceTree, traces_of(mixed_traces(random, 25).batch())))
    classes = SpanClasses(frozenset(class_of(r) for e in trees for r in e.spans))
    conditions = {outcome: classes.condition(each) for outcome, each in _SIGNS.items()}

    for tree in trees:
        outcomes = {tree.inferred(Intrinsic.OUTCOME, row.span) for row in tree.spans}
        for outcome in outcomes - {"succeeded"}:
            assert _has_match(conditions[outcome], tree), (outcome, tree.spans)


@given(st.randoms(use_true_random=True))
def test_trace_of_named_work_has_a_span_that_may_name_it(random):
    for tree in map(TraceTree, traces_of(mixed_traces(random, 15).batch())):
        names = {tree.inferred(Intrinsic.WORK_NAME, row.span) for row in tree.spans}
        for name in names - {None, OUTSIDE_REQUESTS}:
            assert _has_match(condition_of(may_name_work(name)), tree), (
                name,
                tree.spans,
            )
