"""`zerostate trace verify` on a trace with stringified attributes, as in ClickHouse."""

from dataclasses import replace

from zerostate.stack.store.clickhouse.stringify import attribute_text


def _stringify(attributes):
    return tuple((key, attribute_text(value)) for key, value in attributes)


def _stringify_span(span):
    events = (
        replace(event, attributes=_stringify(event.attributes)) for event in span.events
    )
    return replace(span, attributes=_stringify(span.attributes), events=tuple(events))


def test_trace_with_stringified_attributes_is_verified(recording):
    result = recording.map(_stringify_span).verify().result

    assert (result.verdict, result.reasons) == ("verified", ())
