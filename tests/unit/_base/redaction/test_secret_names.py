"""The names of secrets, and the values under them that are harmless."""

import pytest

from zerostate._base.redaction.redactor import Redactor
from zerostate._base.redaction.secret_names import (
    SecretNames,
    is_ambiguous_name,
    is_model_token,
    is_placeholder,
    is_schema,
    is_secret_number,
    is_secret_text,
    plain_name,
)

NAMES = SecretNames(("Card.Number",))


@pytest.mark.parametrize("key", ["X-Api-Key", "xApiKey", "__x.api key_"])
def test_plain_name_joins_lower_case_words(key):
    assert plain_name(key) == "x_api_key"


@pytest.mark.parametrize(
    ("key", "is_attribute", "is_member"),
    [
        *((key, True, True) for key in ("db.password", "password_confirmation", "pwd2")),
        *((key, True, True) for key in ("seedPhrase", "mnemonic", "subscription-key")),
        *((key, True, True) for key in ("secret", "token", "jwt", "cookie", "cardNumber")),
        *((key, False, True) for key in ("csrftoken", "Signature", "connectionString")),
        ("signing.key", True, True),
        ("eos_token", False, False),
        ("password_length", False, False),
    ],
)  # fmt: skip
def test_member_of_json_is_also_matched_by_a_suffix(key, is_attribute, is_member):
    assert NAMES.matches_attribute(key) is is_attribute
    assert NAMES.matches_member(key) is is_member


@pytest.mark.parametrize(
    "key", ["timeToFirstToken", "ms_per_output_token", "pad_token"]
)
def test_token_of_a_language_model_is_recognised(key):
    assert is_model_token(key)


@pytest.mark.parametrize(
    "text",
    [
        *(
            "",
            "[redacted]",
            "Bearer %s",
            "%(pw)s",
            "?12",
            "$1",
            "$DB_PASSWORD",
            "${a.b}",
        ),
        *("#{a}", "${{ a }}", "{}", "{a.b}", "{KEY}", "<your key>", "***", "..."),
    ],
)
def test_placeholder_is_the_entire_value(text):
    assert is_placeholder(text)
    assert not is_placeholder(f"{text}x")


def test_placeholder_has_only_ascii_names():
    assert not is_placeholder("${pässword}")


@pytest.mark.parametrize(
    ("previous", "argument", "is_secret"),
    [
        ("--password", "a", True),
        ("--db-Token", "a", True),
        ("--password", "--verbose", False),
        ("--password", "***", False),
        ("--password", 7, False),
        ("--no-password", "a", False),
        ("--password-file", "a", False),
        (None, "a", False),
    ],
)
def test_argument_is_secret_after_a_secret_option(previous, argument, is_secret):
    masked = Redactor().structure([previous, argument])

    assert masked == [previous, "[redacted]" if is_secret else argument]


@pytest.mark.parametrize(
    ("key", "number", "is_secret"),
    [
        ("next_Token", 999, False),
        ("token", 1000, True),
        ("token", -1000, True),
        ("secret", 1, True),
        ("secret", 0.5, False),
        ("Password", 0.5, True),
        ("PWD", 0.5, True),
    ],
)
def test_count_or_measurement_is_no_secret(key, number, is_secret):
    assert is_secret_number(key, number) is is_secret


@pytest.mark.parametrize(
    ("key", "is_ambiguous"),
    [("pass", True), ("dbPass", True), ("old.passwords", True), ("api_keys", True),
     ("render_pass", False), ("password", False)],
)  # fmt: skip
def test_plural_or_short_name_is_ambiguous(key, is_ambiguous):
    assert is_ambiguous_name(key) is is_ambiguous


@pytest.mark.parametrize(
    ("key", "value", "is_secret"),
    [
        ("pass", "a", True),
        *(("pass", value, False) for value in ("TRUE", "3/4", "99.5%", "%s", 7, ["a"])),
        ("Passwords", ["***", "a"], True),
        ("passphrases", ("a",), True),
        ("api_keys", {"ann": "a"}, True),
        ("api_keys", {"type": "array"}, False),
        ("api_keys", ["***", 7, ["a"]], False),
    ],
)
def test_value_decides_under_an_ambiguous_name(key, value, is_secret):
    assert is_secret_text(key, value) is is_secret


@pytest.mark.parametrize(
    "schema",
    [
        *({"type": t} for t in ("string", "integer", "number", "boolean", "array", "object")),
        *({key: ""} for key in ("$ref", "anyOf", "allOf", "oneOf", "description", "title")),
        {"type": ["string", "null"], "const": 1, "readOnly": 1, "minLength": 1, "propertyNames": 1},
    ],
)  # fmt: skip
def test_schema_has_only_keywords(schema):
    assert is_schema(schema)
    assert not is_schema(schema | {"value": "a"})


@pytest.mark.parametrize("value", ["string", {}, {"type": "basic"}, {"default": "a"}])
def test_value_without_a_defining_keyword_is_no_schema(value):
    assert not is_schema(value)


@pytest.mark.parametrize(
    ("pair", "key"),
    [
        ({"name": "password", "value": "a"}, "value"),
        ({"key": "password", "value": "a"}, "value"),
        ({"Name": "password", "Value": "a"}, "Value"),
        ({"Key": "card_number", "Value": "a"}, "Value"),
        ({"name": "password", "value": "***"}, None),
        ({"name": "password", "value": 7}, None),
        ({"name": "Your password", "value": "a"}, None),
        ({"name": "user", "value": "a"}, None),
    ],
)
def test_pair_is_secret_if_its_name_is(pair, key):
    masked = Redactor(("card_number",)).structure(pair)

    assert masked == (pair | {key: "[redacted]"} if key else pair)
