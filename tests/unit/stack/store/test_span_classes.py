"""The conditions for the classes of spans that have a sign, and their limits."""

import pytest

from kit.stack.plain_analysis import class_of
from kit.stack.recording import Recording, http
from zerostate.stack.store.evaluation import TraceTree, span_classes
from zerostate.stack.store.evaluation.span_classes import SpanClasses
from zerostate.stack.store.evaluation.values import span_matches
from zerostate.stack.store.model.batches import traces_of
from zerostate.trace_analysis.reading.signs import Sign

_SIGN = Sign.IMPLIED_FAILURE


def _requests(*statuses):
    spans = Recording()
    for status in statuses:
        spans.add(f"api {status}", 1, facts=http(status))
    trees = list(map(TraceTree, traces_of(spans.batch())))
    return trees, SpanClasses(frozenset(class_of(each.spans[0]) for each in trees))


def test_classes_without_a_sign_cover_it_without_a_condition():
    _, classes = _requests(200, 404)

    assert (classes.covers(_SIGN), classes.condition(_SIGN)) == (True, None)


def test_incomplete_classes_cover_no_sign():
    _, classes = _requests(200, 500)

    assert not classes._replace(is_complete=False).covers(_SIGN)
    assert not SpanClasses(frozenset(), is_complete=False).covers(_SIGN)


@pytest.mark.parametrize(("max_alternatives", "is_covered"), [(3, True), (2, False)])
def test_classes_cover_a_sign_if_the_condition_has_room_for_all(
    monkeypatch, max_alternatives, is_covered
):
    monkeypatch.setattr(span_classes, "_MAX_ALTERNATIVES", max_alternatives)
    trees, classes = _requests(200, 500, 502, 503)

    condition = classes.condition(_SIGN)

    found = {
        e.spans[0].span.name for e in trees if span_matches(condition, e.spans[0], e)
    }
    assert classes.covers(_SIGN) == is_covered
    assert (found == {"500", "502", "503"}) == is_covered
