import pytest

from zerostate.trace_analysis.credentials import without_secrets
from zerostate.trace_analysis.incidents.measure.spans import _first_line
from zerostate.trace_analysis.incidents.wording.facts import shorten, shorten_error


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("amqp://shop:a@b@broker/orders", "amqp://REDACTED@broker/orders"),
        ("host=db password='a b' port=1", "host=db password=REDACTED port=1"),
        (r"password='it\'s me' port=1", "password=REDACTED port=1"),
        ("password='it''s me' port=1", "password=REDACTED port=1"),
        ('password="a"b port=1', "password=REDACTED port=1"),
        ("password='a port=1", "password=REDACTED port=1"),
        ("Pwd={a;b};Port=1", "Pwd=REDACTED;Port=1"),
        ("authorization=Bearer a port=1", "authorization=REDACTED port=1"),
        ("SECRET_KEY=a port=1", "SECRET_KEY=REDACTED port=1"),
        ("GET /maps?key=a&zoom=1", "GET /maps?key=REDACTED&zoom=1"),
        ("http://shop:8080/@alice/…", "http://shop:8080/@alice/…"),
    ],
)
def test_only_credentials_are_masked(text, expected):
    assert without_secrets(text) == without_secrets(expected) == expected


@pytest.mark.parametrize("truncate", [shorten, shorten_error, _first_line])
@pytest.mark.parametrize(
    "secret", ["amqp://shop:ZZZZZZ@broker", "password=ZZZZZZ", "password='ZZ ZZ ZZ'"]
)
def test_truncation_at_any_position_reveals_no_part_of_a_secret(truncate, secret):
    for offset in range(600):
        text = f"{'.' * offset} {secret} {'.' * (600 - offset)}"
        assert "Z" not in without_secrets(truncate(text)), offset
