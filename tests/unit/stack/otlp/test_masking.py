"""The masking of secrets in serialized requests."""

import json
import subprocess
import sys

import pytest
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from architecture.repository import ROOT
from kit.export.secret_samples import BODY, HARMLESS, SECRETS
from kit.stack.raw_requests import attributes, requests_with, traces
from zerostate._base.redaction.portable import PORTABLE_RULES
from zerostate._base.redaction.secret_patterns import SECRET_PATTERNS
from zerostate.semconv import attributes as attr
from zerostate.semconv.sensitivity import SENSITIVITY
from zerostate.stack.otlp.attribute_changes import parse_request
from zerostate.stack.otlp.masking import find_mark, mask_request
from zerostate.stack.otlp.protobuf_decode import attribute_of
from zerostate.telemetry.sanitising import REDACTED, build_sanitiser

SANITISE = build_sanitiser()

STRUCTURES = [
    {"login": {"password": BODY}},
    {"login": {"Password ": {"old": [BODY]}}},
    {"csrftoken": BODY},
    {"api key": BODY},
    {"connectionString": BODY},
    {"db_pass": BODY},
    {"passwords": [BODY]},
    {"name": "DB_PASSWORD", "value": BODY},
    {"Value": BODY, "Key": "api.key"},
    ["db", "--password", BODY],
    ["curl", "-u", f"ann:{BODY}"],
    ["mysql", f"-p{BODY}"],
    ["docker", "login", "-p", BODY],
    [["Authorization", f"Token {BODY}"]],
    ["Host", "shop", "X-Api-Key", BODY],
]


def masked_attributes(values):
    body = mask_request(traces({"attributes": attributes(values)}), "traces").body
    [span] = TracesData.FromString(body).resource_spans[0].scope_spans[0].spans
    return dict(map(attribute_of, span.attributes))


def test_every_rule_has_a_portable_form():
    assert list(PORTABLE_RULES) == [pattern.name for pattern in SECRET_PATTERNS]


@pytest.mark.parametrize("rule", SECRETS)
def test_secret_is_masked_in_every_place_as_in_the_library(rule):
    for text, secret in SECRETS[rule]:
        expected = requests_with(SANITISE.clean_text(text))
        for place, (signal, body) in requests_with(text).items():
            if place == "bytes" and not text.isascii():
                continue
            masked = mask_request(body, signal).body

            assert secret.encode() not in masked, (place, text)
            assert masked == expected[place][1], (place, text)


def test_request_without_a_secret_is_not_copied():
    for text in HARMLESS:
        for signal, body in requests_with(text).values():
            assert mask_request(body, signal).body is body, text


def test_ordinary_request_has_no_mark():
    values = {
        "db.connection_string": "postgresql://db:5432",
        "db.query.text": 'SELECT "u"."password", "u"."email" FROM "u" WHERE "id" = %s',
        "gen_ai.usage.input_tokens": 1200,
        "task.id": "task-0123456789abcdef",
    }
    body = traces({"attributes": attributes(values)})

    assert find_mark(body) == len(body)


@pytest.mark.parametrize("value", STRUCTURES, ids=str)
def test_structured_value_is_masked_like_its_json(value):
    assert BODY not in str(masked_attributes({"a": value}))
    assert BODY not in masked_attributes({"a": json.dumps(value)})["a"]
    assert BODY not in masked_attributes({"a": json.dumps(value, indent=2)})["a"]
    assert BODY not in str(SANITISE("a", value))


def test_attribute_with_a_secret_name_is_masked_unless_it_cannot_be_a_secret():
    kept = {"password": "", "has_password": True, "next_token": 17, "pass": "ok"}
    secret = {"http.request.header.cookie": ["a=b"], "pin.secret": 1234, "db_pass": "a"}

    assert masked_attributes(kept | secret) == kept | dict.fromkeys(secret, REDACTED)


@pytest.mark.parametrize(
    "key", ["env.PGPASSWORD", "newpasswd", "params['password']", 'body["a"]["api_key"]']
)
def test_key_is_recognised_without_a_separator_or_in_a_subscript(key):
    assert masked_attributes({key: BODY}) == {key: REDACTED}
    assert SANITISE(key, BODY) == REDACTED


def test_registered_attribute_that_is_no_evidence_is_masked():
    assert SENSITIVITY["wasm.stderr"] == "private"
    assert BODY not in str(masked_attributes({"wasm.stderr": f"password={BODY}"}))


def test_secret_in_a_key_is_masked():
    assert BODY not in str(masked_attributes({f"token={BODY}": {f"pwd={BODY}": 1}}))


def test_signed_evidence_is_never_changed():
    record = f"\x00password={BODY}".encode()

    masked = masked_attributes({attr.RECEIPT_ENVELOPE: record, "copy": record})

    assert masked == {attr.RECEIPT_ENVELOPE: record, "copy": b"\x00password=[redacted]"}


@pytest.mark.parametrize(
    "text",
    [
        f"\x1b[36mpassword\x1b[0m=\x1b[35m{BODY}\x1b[0m",
        f'{{"\\u0070assword": "{BODY}"}}',
        f'{{"url": "postgres:\\/\\/shop:{BODY}@db"}}',
    ],
)
def test_colour_codes_and_escapes_do_not_hide_a_secret(text):
    assert BODY not in masked_attributes({"note": text})["note"]


def test_secret_is_masked_beside_invalid_utf8():
    body = traces({"attributes": attributes({"note": f"?? password={BODY}"})})

    masked = mask_request(body.replace(b"??", b"\xff\xfe"), "traces").body

    assert BODY.encode() not in masked


def test_every_secret_of_a_request_is_masked_and_the_rest_is_kept():
    def request(secret):
        spans = [
            {"name": f"span {n}", "attributes": attributes({"n": n, "token": secret})}
            if n % 3
            else {"name": "x" * 200}
            for n in range(50)
        ]
        return traces(*spans, resource=attributes({"args": f"--token={secret}"}))

    masked = mask_request(request(BODY), "traces").body

    assert parse_request(masked, "traces") == parse_request(request(REDACTED), "traces")


def test_collector_file_is_generated_from_the_current_table():
    generator = ROOT / "tools/generators/generate_collector_file.py"

    subprocess.run([sys.executable, generator, "--check"], check=True)
