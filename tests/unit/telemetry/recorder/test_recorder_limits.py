import pytest
from opentelemetry.trace import SpanContext

from zerostate.errors import ConfigError
from zerostate.telemetry.recorder.attributes import plain_attributes
from zerostate.telemetry.recorder.limits import SpanLimits

LINKED = SpanContext(7, 8, True)


def test_limits_evict_and_count_oldest_items(make_recording):
    limits = SpanLimits(
        max_attributes=2,
        max_events=2,
        max_links=2,
        max_event_attributes=1,
        max_link_attributes=1,
    )
    span = make_recording(limits).tracer.start_span("full", attributes={"a": 1})

    span.set_attribute("b", 2)
    span.set_attribute("b", 3)
    span.set_attribute("c", [4])
    span.set_attributes({"d": 5, "e": 6, "f": 7})
    for number in range(3):
        span.add_event(f"event {number}", {"x": 1, "y": 2})
        span.add_link(LINKED, {"number": number, "y": 2})

    assert dict(span.attributes) == {"e": 6, "f": 7}
    assert span.dropped_attributes == 4
    assert [event.name for event in span.events] == ["event 1", "event 2"]
    assert span.dropped_events == 1
    assert [dict(event.attributes) for event in span.events] == [{"y": 2}] * 2
    assert [event.dropped_attributes for event in span.events] == [1, 1]
    assert len(span.links) == 2
    assert span.dropped_links == 1
    assert [link.dropped_attributes for link in span.links] == [1, 1]


def test_zero_limit_drops_everything(make_recording):
    limits = SpanLimits(max_attributes=0, max_events=0, max_links=0)
    span = make_recording(limits).tracer.start_span("empty")

    span.set_attribute("a", 1)
    span.set_attributes({"b": 1, "c": 1})
    span.add_event("event")
    span.add_link(LINKED)

    assert (dict(span.attributes), span.events, span.links) == ({}, (), ())
    assert span.dropped_attributes == 3
    assert (span.dropped_events, span.dropped_links) == (1, 1)


def test_long_strings_are_truncated_at_any_depth(make_recording):
    limits = SpanLimits(max_value_chars=3, max_detail_chars=2)
    span = make_recording(limits).tracer.start_span("long")

    span.set_attribute("text", "abcdef")
    span.set_attribute("short", "abc")
    span.set_attribute("nested", ["abcdef", {"k": "abcdef"}])
    span.set_attribute("number", 123456)
    span.add_event("event", {"text": "abcdef"})
    span.add_link(LINKED, {"text": "abcdef"})

    assert dict(span.attributes) == {
        "text": "abc",
        "short": "abc",
        "nested": ("abc", {"k": "abc"}),
        "number": 123456,
    }
    assert dict(span.events[0].attributes) == {"text": "ab"}
    assert dict(span.links[0].attributes) == {"text": "ab"}


def test_defaults_match_specification():
    assert SpanLimits.from_environ({}) == SpanLimits()
    assert SpanLimits().max_attributes == SpanLimits().max_events == 128


def test_specific_variables_override_general_ones():
    limits = SpanLimits.from_environ(
        {
            "OTEL_ATTRIBUTE_COUNT_LIMIT": "9",
            "OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT": "10",
            "OTEL_LINK_ATTRIBUTE_COUNT_LIMIT": " 11 ",
            "OTEL_SPAN_EVENT_COUNT_LIMIT": "12",
            "OTEL_SPAN_LINK_COUNT_LIMIT": "",
            "OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT": "13",
            "OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT": "14",
        }
    )

    assert limits == SpanLimits(
        max_attributes=10,
        max_event_attributes=9,
        max_link_attributes=11,
        max_events=12,
        max_links=128,
        max_value_chars=14,
        max_detail_chars=13,
    )


def test_general_variables_are_fallbacks():
    limits = SpanLimits.from_environ(
        {
            "OTEL_ATTRIBUTE_COUNT_LIMIT": "0",
            "OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT": "0",
        }
    )

    assert limits.max_attributes == limits.max_event_attributes == 0
    assert limits.max_value_chars == limits.max_detail_chars == 0


@pytest.mark.parametrize("text", ["many", "-1", "1.5", "²"])
def test_invalid_variable_is_named_in_error(text):
    with pytest.raises(ConfigError, match="OTEL_SPAN_LINK_COUNT_LIMIT"):
        SpanLimits.from_environ({"OTEL_SPAN_LINK_COUNT_LIMIT": text})


def test_all_negative_limits_are_reported():
    with pytest.raises(ConfigError, match=r"(?s)max_events.*max_value_chars"):
        SpanLimits(max_events=-1, max_value_chars=-2)


@pytest.mark.parametrize("max_value_chars", [None, 3])
@pytest.mark.parametrize(
    "attributes",
    [{"c": "long text", "d": 4}, {"c": 3, "a": "again"}, {"c": [1], "": 2}],
)
def test_shared_attributes_obey_the_limits_like_single_ones(
    make_recording, attributes, max_value_chars
):
    limits = SpanLimits(max_attributes=3, max_value_chars=max_value_chars)
    tracer = make_recording(limits=limits).tracer
    actual, expected = (
        tracer.start_span("n", attributes={"a": 1, "b": 2}) for _ in "12"
    )

    actual.set_attributes(plain_attributes(attributes))
    for key, value in attributes.items():
        expected.set_attribute(key, value)

    assert list(actual.attributes.items()) == list(expected.attributes.items())
    assert actual.dropped_attributes == expected.dropped_attributes
