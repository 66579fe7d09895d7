import enum

import pytest

from zerostate.telemetry.recorder.attributes import (
    MAX_DEPTH,
    MAX_ITEMS,
    clean_mapping,
    clean_value,
)


class Colour(enum.StrEnum):
    RED = "red"


class Old(str, enum.Enum):  # noqa: UP042  # str() differs from the value
    RED = "red"


class Level(enum.IntEnum):
    HIGH = 3


class Ratio(float):
    def __float__(self):
        raise AssertionError("must not be called")


class Loud(str):
    __slots__ = ()

    def __str__(self):
        return self.upper()


class Scalar:
    """Like a NumPy integer: not an int, but has a string form."""

    def __str__(self):
        return "7"


class Plain:
    pass


@pytest.mark.parametrize(
    ("value", "kept"),
    [
        (None, None),
        (True, True),
        (1, 1),
        (1.5, 1.5),
        ("text", "text"),
        (b"bytes", b"bytes"),
        (bytearray(b"\x01"), (1,)),
        ([1, "a", None], (1, "a", None)),
        ((True, [1.0]), (True, (1.0,))),
        ({"k": [1]}, {"k": (1,)}),
        ({1: "int", "": "empty", None: "none"}, {"1": "int"}),
        (range(3), (0, 1, 2)),
        (Colour.RED, "red"),
        (Old.RED, "red"),
        (Level.HIGH, 3),
        (Ratio(1.5), 1.5),
        (Loud("soft"), "soft"),
        (Scalar(), "7"),
        (Plain(), None),
        ({1, 2}, "{1, 2}"),
        (1 + 2j, "(1+2j)"),
    ],
)
def test_clean_value_normalises_or_stringifies(value, kept):
    cleaned = clean_value(value, None)

    assert cleaned == kept
    assert type(cleaned) is type(kept)


def test_recorded_value_is_copied(recording):
    source = {"list": [1], "map": {"k": 1}}
    span = recording.tracer.start_span("n", attributes=source)

    source["list"].append(2)
    source["map"]["k"] = 2

    assert dict(span.attributes) == {"list": (1,), "map": {"k": 1}}


def test_nesting_is_limited_to_max_depth():
    endless: list[object] = []
    endless.append(endless)
    cleaned = clean_value(endless, None)

    depth = 0
    while cleaned is not None:
        (cleaned,) = cleaned
        depth += 1
    assert depth == MAX_DEPTH


def test_self_referential_value_is_limited_in_size():
    double: list[object] = []
    double += [double, double]

    def size(value):
        return 1 + sum(size(item) for item in value) if value else 1

    assert size(clean_value(double, None)) <= MAX_ITEMS + 1


@pytest.mark.parametrize("kind", [list, tuple])
def test_long_sequence_is_truncated(kind):
    assert len(clean_value(kind([0] * (MAX_ITEMS + 5)), None)) == MAX_ITEMS


def test_text_among_numbers_is_truncated():
    assert clean_value((1, 2.5, "abcdef"), 3) == (1, 2.5, "abc")


@pytest.mark.parametrize("key", ["", None, 0, b"", (), Plain()])
def test_invalid_key_is_dropped_and_counted(recording, key):
    span = recording.tracer.start_span("n", attributes={key: 1, "a": 1})

    assert dict(span.attributes) == {"a": 1}
    assert span.dropped_attributes == 1


def test_set_attribute_requires_non_empty_string_key(recording, caplog):
    span = recording.tracer.start_span("n")

    span.set_attribute("", "none")
    span.set_attribute(1, "one")
    span.set_attribute(Loud("soft"), 1)

    assert dict(span.attributes) == {"soft": 1}
    assert span.dropped_attributes == 2
    [record] = caplog.records
    assert (
        "attribute '' was dropped: the key must be a non-empty" in record.getMessage()
    )


def test_value_that_raises_is_dropped_and_counted():
    class Broken:
        def __str__(self):
            raise RuntimeError

    cleaned = clean_mapping({"a": 1, "b": Broken(), "c": [Broken()]}, 128, None)

    assert cleaned == ({"a": 1}, 2)


@pytest.mark.parametrize(
    ("attributes", "expected", "dropped"),
    [
        ({"a": "x", "b": 1, "c": 0.5}, {"a": "x", "b": 1, "c": 0.5}, 0),
        (dict.fromkeys("abcd", 1), dict.fromkeys("bcd", 1), 1),
        ({"a": 1, "": 2}, {"a": 1}, 1),
        ({7: 1}, {"7": 1}, 0),
        ({"a": Colour.RED, "b": [1]}, {"a": "red", "b": (1,)}, 0),
    ],
    ids=["plain", "too many", "empty key", "other key", "other values"],
)
def test_dict_is_copied_unchanged_only_if_it_is_plain(attributes, expected, dropped):
    result = clean_mapping(attributes, 3, None)

    assert repr(result) == repr((expected, dropped))
    assert result[0] is not attributes
