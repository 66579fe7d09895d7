"""Validation of `SanitiseConfig`."""

import pytest

from zerostate.errors import ConfigError
from zerostate.telemetry.sanitising import SanitiseConfig


@pytest.mark.parametrize(
    ("fields", "complaint"),
    [
        (
            {"audience": "everybody"},
            "'everybody' is not one of operator, guild, public",
        ),
        ({"attributes": {"a": "burn"}}, "a: 'burn' is not one of keep, truncate"),
        ({"patterns": {"p": "("}}, "p: invalid regular expression"),
        ({"patterns": {"p": "a*"}}, "p: matches the empty string"),
        ({"patterns": {"p": "a" * 513}}, "p: length 513 exceeds the limit of 512"),
        (
            {"patterns": {str(n): "a" for n in range(33)}},
            "at most 32 are allowed, got 33",
        ),
        ({"hash_key": b"short"}, "must be at least 16 bytes, got 5"),
        ({"truncate_chars": 0}, "truncate_chars: must be >= 1, got 0"),
        ({"max_value_chars": 0}, "max_value_chars: 0 is not between 1 and"),
        ({"max_value_chars": 1 << 21}, "is not between 1 and 1048576"),
        ({"secret_names": (" ",)}, "secret_names: names must not be empty"),
    ],
)
def test_invalid_setting_is_rejected(fields, complaint):
    with pytest.raises(ConfigError) as caught:
        SanitiseConfig(**fields)

    assert complaint in str(caught.value)


def test_all_problems_are_reported():
    with pytest.raises(ConfigError) as caught:
        SanitiseConfig(audience="all", truncate_chars=0, patterns={"p": "["})

    assert len(caught.value.problems) == 3


def test_repr_omits_hash_key():
    assert "not-to-be-seen" not in repr(SanitiseConfig(hash_key=b"not-to-be-seen--"))
