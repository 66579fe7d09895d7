"""Each row of the table of secret formats, and the prefilters that must let it pass.

All secrets are made up, and are assembled so that scanners do not report this file.
"""

import re

import pytest

from zerostate._base.redaction.preconditions import (
    may_hold_chat_address,
    may_hold_database_address,
    may_hold_token,
)
from zerostate._base.redaction.secret_patterns import (
    SECRET_PATTERNS,
    fold,
    may_hold_secret,
)
from zerostate.telemetry.sanitising import build_sanitiser

CLEAN = build_sanitiser().clean_text
PEM = "-----{} PRIVATE" + " KEY-----"


def random_text(length):
    return ("Zq7" * length)[:length]


SAMPLES = {
    "private_key": [f"«{PEM.format('BEGIN')}\na\n{PEM.format('END')}» b"],
    "header": ["authorization:«b c»", "cookie:«b c»"],
    "jwt": [f"«eyJ{'a' * 8}.bbbb.c»"],
    "aws_key": [f"«A{kind}IA{'Z' * 16}»" for kind in "KS"],
    "github_token": [f"«{p}_{'z' * 20}»" for p in ("ghp", "ghr", "github_pat")],
    "service_token": [
        f"«glpat-{'z' * 16}»",
        f"«xoxb-{'z' * 8}»",
        f"«sk_live_{'z' * 12}»",
        f"«rk_test_{'z' * 12}»",
        f"«AIza{'z' * 35}»",
        f"«sk-{'z' * 19}1»",
    ],
    "truncated_token": [f"«{p}z»…" for p in ("AKIA", "sk-", "xoxb-", "pk_test_")],
    "chat_token": [
        "/bot12345:«a»/send",
        "/services/T12/B34/«a»",
        "/triggers/E12/123456/«a»",
        f"/api/v9/webhooks/{'1' * 17}/«a»",
        "://ntfy.sh/«a»",
    ],
    "bearer": ["Bearer «a1.b2.c3»", f"bearer «{'z' * 20}»"],
    "basic": ["Basic «YW5uOnB3»", "basic «YW5uOnB3ZA==»", "basic «YW5uOnB3ZGX»"],
    "invalid_header": ["value b'Basic «a»'"],
    "quoted_argument": ["--token '«a»'", "x ['--token', '«a»']"],
    "argument": ["--token «a1»"],
    "assignment": [
        f"{name}=«a»"
        for name in ("passwd", "pwd", "credential", "mnemonic", "seedphrase", "apikey", "secret")
    ],
    "sql_password": [
        "password '«a»'", "alter user a identified by «b»", "user a identified by '«b»'"
    ],
    "inserted_value": [
        "into t (a, secret) values ('b,', '«c»'), (f('d', 1), g('«e»')) returning 'f'",
        "into t (pwd) value ('«a''b»'); into u (a) values ('b'); into v (pwd) values ('«c»",
    ],
    "program_option": ["curl -su a:«b» -U c:«d»", "sshpass -p «a1» ssh -p 22 b"],
    "named_item": ["('secret', '«a1»')", "'b', 'x-token', '«a1»', 'c'"],
    "xml_element": ["<a:token>«b c»</a:token>"],
    "quoted_name": ["x 'pass': '«a»'", "x 'api_keys': ['«a»']"],
    "name_value_pair": [
        f"x {q}name{q}: {q}secret{q}, {q}value{q}: {q}«a»{q}" for q in ('"', "'", '\\"')
    ],
    "token": [
        *(f"{name}=«a»" for name in ("token", "signature", "connection_string")),
        *(f"?{name}=«a»" for name in ("sig", "key", "auth")),
        "a%26sig%3D«a»",
        "x key=«12345678»&a=1",
    ],
    "labelled_token": ["token: «a12345678901»", "API key: «a12345678901»"],
    "url_password": ["a://b:«c»@d"],
    "database_password": ["a:«b»@/c", "a:«b»@tc…", "rman a/«b»…"],
    "prefixed_token": [f"«hf_{random_text(32)}»"],
}  # fmt: skip


def test_every_pattern_has_samples_under_the_name_that_counts_it():
    assert [pattern.name for pattern in SECRET_PATTERNS] == list(SAMPLES)


@pytest.mark.parametrize(
    ("name", "marked"), [(name, each) for name in SAMPLES for each in SAMPLES[name]]
)
def test_pattern_alone_replaces_its_sample(name, marked):
    (pattern,) = (each for each in SECRET_PATTERNS if each.name == name)
    text = re.sub("[«»]", "", marked)

    assert may_hold_secret(text)
    assert any(trigger in fold(text) for trigger in pattern.triggers)
    assert pattern.redact(text, fold(text), "[redacted]") == re.sub(
        "«[^»]*»", "[redacted]", marked
    )


@pytest.mark.parametrize(
    "text", ["Basic understanding", "Basic arithmetic", "Bearer instruments"]
)
def test_word_after_the_name_of_a_scheme_is_kept(text):
    assert CLEAN(text) == text


@pytest.mark.parametrize(
    ("prefix", "rest"),
    [
        ("zs_", random_text(43)),
        ("hf_", random_text(32)),
        ("glrt-", random_text(20)),
        ("tskey-", random_text(22)),
        ("pypi-", random_text(32)),
        ("glc_eyJ", random_text(29)),
        ("SG.", random_text(60)),
        ("ya29.", "J" + random_text(59)),
        ("shpat_", "a1" * 16),
        ("pul-", "a1" * 20),
        ("PMAK-", "a1" * 12),
    ],
    ids=lambda value: value[:8],
)
def test_prefixed_token_has_a_minimum_length(prefix, rest):
    token = prefix + rest

    assert CLEAN(token) == "[redacted]"
    assert CLEAN(token[:-1]) == token[:-1]
    assert CLEAN(f"{token[:12]}…") == "[redacted]…"


@pytest.mark.parametrize("tool", ["sqlplus", "sqlldr", "expdp", "impdp", "rman"])
def test_password_after_an_oracle_tool_is_replaced(tool):
    assert CLEAN(f"{tool} shop/plain@alias") == f"{tool} shop/[redacted]@alias"


@pytest.mark.parametrize(
    "text",
    [
        *("/a/b", "IdOfAnAuthKey", "a b", "a-b@c", "a://b", "a\\b c", "a=b", "a b…"),
        *("secret words", "bad=1", "pig=wok, mad", "GET /a/b"),
    ],
)
def test_prefilter_clears_ordinary_text(text):
    assert not may_hold_secret(text)


@pytest.mark.parametrize("text", ['{"\\u0070wd":1}', '"a:\\/\\/b"', "jwt=a", "pwd%3Da"])
def test_prefilter_passes_escapes_and_names(text):
    assert may_hold_secret(text)


@pytest.mark.parametrize(
    ("text", "may_hold"),
    [
        ("hf_" + "z" * 17, True),
        ("hf_" + "z" * 16, False),
        (f"a hf_{'z' * 17} b", True),
        (f"hf_ {'z' * 20} hf_", False),
        (f"{'z' * 20} hf_{'z' * 17}", True),
        (f"hf_{'z' * 17} {'z' * 20}", True),
        (f"é SG.{'z' * 20}", True),
        (f"SG.{'a1' * 10}", False),
        (f"SG.{'X' * 20}", True),
        ("whsec_a/b", True),
        ("glc_eyJ/a", True),
        ("a_b hf_", False),
        ("a1Q~b", True),
        ("a~b", False),
        ("box hf_", False),
    ],
)
def test_token_prefilter_needs_a_prefix_at_a_long_word(text, may_hold):
    assert may_hold_token(text) is may_hold


@pytest.mark.parametrize("text", ["/a/key/Type/Entry", "ann@example.org", "rman a"])
def test_address_prefilters_clear_ordinary_text(text):
    assert not may_hold_chat_address(text)
    assert not may_hold_database_address(text)
