"""`zerostate trace verify` on a trace from ClickHouse, where attributes are text."""

from dataclasses import replace

from zerostate.stack.store.clickhouse.stringify import attribute_text


def _texts(attributes):
    return tuple((key, attribute_text(value)) for key, value in attributes)


def _as_text(span):
    events = (
        replace(event, attributes=_texts(event.attributes)) for event in span.events
    )
    return replace(span, attributes=_texts(span.attributes), events=tuple(events))


def test_a_trace_whose_attributes_became_text_is_verified(story):
    found = story.map(_as_text).verify().found

    assert (found.verdict, found.reasons) == ("verified", ())
