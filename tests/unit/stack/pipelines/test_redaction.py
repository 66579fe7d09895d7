import asyncio
import hashlib
import json

import pytest

from kit.stack.pipelines import batch
from zerostate.stack.otlp import (
    Event,
    Resource,
    Span,
    ValueMap,
    decode_protobuf,
)
from zerostate.stack.pipelines.processors.redaction import (
    Redaction,
    RedactionRules,
    RedactionSettings,
)

CARD = "4111111111111111"


class Sink:
    """Consumer that records the attributes it receives."""

    async def consume(self, spans) -> None:
        [resource] = decode_protobuf(spans.encode()).batch.resource_spans
        [span] = resource.scope_spans[0].spans
        self.resource = dict(resource.resource.attributes)
        self.span = dict(span.attributes)
        self.event = dict(span.events[0].attributes)


def redacted(attributes: dict[str, object], **settings) -> Sink:
    """Redact a span whose resource, event and own attributes are all `attributes`."""
    pairs = tuple(attributes.items())
    span = Span(b"\1" * 16, b"\2" * 8, attributes=pairs, events=(Event(1, "e", pairs),))
    sink = Sink()
    processor = Redaction("redaction", RedactionSettings(**settings), sink, None)
    asyncio.run(processor.consume(batch(span, resource=Resource(pairs))))
    return sink


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, {}),
        ({"allowed_keys": ("note",)}, {"note": f"card {CARD}"}),
        (
            {"allow_all_keys": True, "blocked_values": (r"4\d{15}",)},
            {"note": "card ****", "count": 3, "card": int(CARD)},
        ),
        (
            {
                "allow_all_keys": True,
                "blocked_values": (r"4\d{15}",),
                "redact_all_types": True,
            },
            {"note": "card ****", "count": 3, "card": "****"},
        ),
        (
            {
                "allow_all_keys": True,
                "blocked_values": ("card",),
                "allowed_values": ("^card",),
                "blocked_key_patterns": ("^c",),
            },
            {"note": f"card {CARD}", "count": "****", "card": "****"},
        ),
        (
            {"ignored_keys": ("note",), "ignored_key_patterns": ("^co",)},
            {"note": f"card {CARD}", "count": 3},
        ),
    ],
)
def test_rules_apply_to_span_event_and_resource_attributes(settings, expected) -> None:
    attributes = {"note": f"card {CARD}", "count": 3, "card": int(CARD)}
    result = redacted(attributes, **settings)
    assert result.span == result.event == result.resource == expected


@pytest.mark.parametrize(
    ("function", "digits"),
    [
        ("md5", 32),
        ("sha1", 40),
        ("sha3", 64),
        ("hmac-sha256", 64),
        ("hmac-sha512", 128),
    ],
)
def test_hash_function_preserves_equality(function, digits) -> None:
    settings = {
        "allow_all_keys": True,
        "blocked_key_patterns": ("user",),
        "hash_function": function,
        "hmac_key": "k" if function.startswith("hmac") else "",
    }
    result = redacted({"user.a": "x", "user.b": "x", "user.c": "y"}, **settings).span
    assert result["user.a"] == result["user.b"] != result["user.c"]
    assert len(result["user.a"]) == digits


def test_debug_summary_lists_affected_keys() -> None:
    result = redacted(
        {"a": "secret", "b": 1, "c": 2},
        allowed_keys=("a",),
        ignored_keys=("b",),
        blocked_values=("secret",),
        summary="debug",
    )
    assert result.span == {
        "a": "****",
        "b": 1,
        "redaction.redacted.keys": "c",
        "redaction.redacted.count": 1,
        "redaction.masked.keys": "a",
        "redaction.masked.count": 1,
        "redaction.ignored.count": 1,
    }


@pytest.mark.parametrize(
    "settings",
    [{"blocked_values": ("(",)}, {"hash_function": "hmac-sha256"}],
)
def test_unsafe_redaction_settings_are_rejected(settings) -> None:
    with pytest.raises(ValueError, match=r"not a valid RE2|hmac_key is required"):
        RedactionSettings(**settings)


@pytest.mark.parametrize(
    ("settings", "value", "expected"),
    [
        ({"blocked_values": ("[[:digit:]]{16}",)}, f"é {CARD} é", "é **** é"),
        ({"blocked_values": (r"\p{Lu}\pL+",)}, "für Jürgen", "für ****"),
        ({"blocked_values": (r"\d*",)}, "é1é", "é****é"),
        ({"blocked_values": ("(b+)+$",)}, "b" * 5000 + "!", "b" * 5000 + "!"),
        ({"blocked_values": (f"^{CARD}$",)}, (1, (CARD,)), (1, ("****",))),
        ({"blocked_values": (CARD,)}, b"\xff" + CARD.encode(), b"\xff****"),
        ({"blocked_values": (CARD,), "masking_string": "#"}, CARD, "#"),
        (
            {"blocked_values": (CARD,), "hash_function": "sha1"},
            f"<{CARD}>",
            f"<{hashlib.sha1(CARD.encode(), usedforsecurity=False).hexdigest()}>",
        ),
        (
            {"blocked_key_patterns": ("pin",)},
            ValueMap((("pin", 1), ("n", 2))),
            ValueMap((("pin", "****"), ("n", 2))),
        ),
        (
            {
                "blocked_values": (CARD,),
                "allowed_values": ("test",),
                "redact_all_types": True,
            },
            (CARD, "test"),
            ("****", "test"),
        ),
        (
            {"blocked_values": ('"pin":[0-9]+',), "redact_all_types": True},
            ValueMap((("pin", 1),)),
            "{****}",
        ),
    ],
    ids=lambda parameter: ascii(parameter)[:30],
)
def test_re2_patterns_mask_values_of_every_shape(settings, value, expected) -> None:
    assert redacted({"a": value}, allow_all_keys=True, **settings).span == {
        "a": expected
    }


BLOCKED = {"allow_all_keys": True, "blocked_key_patterns": ("(?i)password|token",)}


@pytest.mark.parametrize(
    ("template", "value"),
    [
        ('{"password":§}', '"x"'),
        ('{ "a": [1.10, {"Password" :\n§}], "b": "password" }', r'"a\"}é\ud800"'),
        (r'{"pass\u0077ord":§,"\ud800":1}', "12"),
        ('[{"token":§},{"token":§}]', '{"a":["]}",{"token":1}]}'),
        ('[INFO] 5" disk {"token":§} and "x {"token": §}', "null"),
        ('{"a":1,"token":§', '"truncat'),
        ('{"a":1,"token":§', '["a", "b'),
    ],
)
def test_blocked_key_is_masked_in_json_text(template, value):
    text, expected = template.replace("§", value), template.replace("§", '"****"')

    sink = redacted({"s": text, "list": (text,), "b": text.encode()}, **BLOCKED)

    assert sink.span == {"s": expected, "list": (expected,), "b": expected.encode()}


@pytest.mark.parametrize("levels", [1, 3, 12])
def test_blocked_key_is_masked_in_json_inside_json_strings(levels):
    text = '{"token": "s3cret"}'
    for _ in range(levels):
        text = json.dumps({"body": text})

    result = redacted({"s": text}, **BLOCKED).span["s"]

    assert "s3cret" not in result
    assert "****" in json.loads(result)["body"]


@pytest.mark.parametrize(
    "text",
    ['the "password": unknown', '{"a": "token", "b": "\\"token\\""}', '{"token":'],
)
def test_text_without_a_blocked_member_is_unchanged(text):
    assert redacted({"s": text}, **BLOCKED).span == {"s": text}


def test_blocked_key_is_masked_in_json_quoted_in_a_log_line():
    line = r'level=info body="{\"token\":\"%s\"}" n=1'

    assert redacted({"s": line % "x"}, **BLOCKED).span == {"s": line % "****"}


def test_json_members_follow_the_rules_of_map_entries():
    members = {"token": "é", "token_type": "a", "test_token": "public", "tokens": 3}
    settings = RedactionSettings(
        **BLOCKED,
        ignored_keys=("token_type",),
        allowed_values=("public",),
        hash_function="md5",
    )
    rules, text = RedactionRules(settings), json.dumps(members)
    expected = dict(rules.body(ValueMap(tuple(members.items())))[1].entries)

    assert expected["token"] != members["token"]
    assert json.loads(rules.body(text)[1]) == expected
    assert json.loads(rules.attribute(("s", text))[1][1]) == expected
