"""Tokens, chat addresses and database addresses, in the library and in the stack.

All secrets are made up, and are assembled so that scanners do not report this file.
"""

import string
import time
from random import Random

import pytest

from zerostate._base.redaction.messages import without_secrets
from zerostate._base.redaction.prefixed_tokens import PREFIXES
from zerostate.evidence.identity import Identity
from zerostate.node.group.invite import Invite
from zerostate.stack.access.tokens import new_secret
from zerostate.telemetry.sanitising import REDACTED, SanitiseConfig, build_sanitiser

_CLEAN = build_sanitiser().clean_text

_HEX = "0123456789abcdef"
_ALPHANUMERIC = string.ascii_letters + string.digits
_URL_SAFE = f"{_ALPHANUMERIC}_-"
_UUID = "11111111-2222-3333-4444-555555555555"

_TOKENS = [
    ("zs_", _URL_SAFE, 43),
    ("tk_", string.ascii_lowercase + string.digits, 29),
    ("xapp-1-A0123-456-", _HEX, 64),
    ("xwfp-123-456-", _HEX, 32),
    *((each, string.ascii_letters, 34) for each in ("hf_", "api_org_")),
    *((each, _ALPHANUMERIC, 36) for each in ("npm_", "r8_", "lin_api_", "ntn_")),
    *((each, _ALPHANUMERIC, 48) for each in ("gsk_", "xai-", "pplx-", "glsa_")),
    *((f"gl{each}-", _URL_SAFE, 20) for each in ("dt", "rt", "ft", "cbt", "soat")),
    *((each, _URL_SAFE, 50) for each in ("gloas-", "glagent-", "HRKU-", "pypi-")),
    *((each, _URL_SAFE, 27) for each in ("GOCSPX-", "dckr_pat_", "dckr_oat_")),
    *((each, _URL_SAFE, 31) for each in ("sb_secret_", "tskey-", "sq0atp-")),
    *((each, _URL_SAFE, 43) for each in ("sha256~", "pscale_pw_", "pscale_tkn_")),
    ("whsec_", f"{_ALPHANUMERIC}+/", 32),
    *((each, f"{_ALPHANUMERIC}+/", 150) for each in ("glc_eyJ", "sntrys_eyJ")),
    (f"SG.{'a' * 22}.", _ALPHANUMERIC, 43),
    ("hvs.CAES", _URL_SAFE, 90),
    *((each, _URL_SAFE, 200) for each in ("ya29.", "hvb.")),
    *((f"shp{each}_", _HEX, 32) for each in ("at", "ca", "pa", "ss")),
    *((f"do{each}_v1_", _HEX, 64) for each in "por"),
    *((each, _HEX, 64) for each in ("whsec_", "xkeysib-", "sntryu_")),
    *((each, _HEX, 40) for each in ("rubygems_", "pul-", "sbp_", "glptt-")),
    (f"PMAK-{'0' * 24}-", _HEX, 34),
    ("1234567890:AA", _URL_SAFE, 33),
    ("abc8Q~", f"{_URL_SAFE}~", 34),
]
"""The start of each kind of token, and the alphabet and the length of the rest."""


def _assert_only_secret_is_replaced(template, secret):
    text = template.replace("*", secret)

    for clean, marker in (_CLEAN, REDACTED), (without_secrets, "REDACTED"):
        expected = template.replace("*", marker)
        assert clean(text) == clean(expected) == expected


def test_every_prefix_has_a_sample():
    starts = [start for start, _, _ in _TOKENS]

    assert [p for p in PREFIXES if not any(s.startswith(p) for s in starts)] == []


@pytest.mark.parametrize(("start", "alphabet", "length"), _TOKENS)
def test_token_is_redacted_alone_and_in_a_message(start, alphabet, length):
    rng = Random(start)
    bot_id, colon, start = start.rpartition(":")
    for _ in range(20):
        token = start + "".join(rng.choices(alphabet, k=length))
        for template in "*", "cannot use '*' now", r"a\n*", "/a?b=c%20*&d":
            if not (bot_id and template.startswith("/")):
                context = template.replace("*", f"{bot_id}{colon}*")
                _assert_only_secret_is_replaced(context, token)


def test_secrets_that_zerostate_issues_are_redacted():
    key = Identity(bytes(32))
    invite = Invite(key, key.peer_id, ("/ip4/127.0.0.1/tcp/4001",), 0).encode()

    for secret in new_secret(), invite:
        _assert_only_secret_is_replaced("*", secret)
        _assert_only_secret_is_replaced("cannot use * now", secret)


@pytest.mark.parametrize(
    ("template", "secret"),
    [
        ("/triggers/T0123ABCD/1234567890123/*", _HEX * 2),
        ("/triggers/E0123ABCD/1234567890123/*", _HEX * 2),
        ("/workflows/T0123ABCD/A0123ABCD/123456789012345678/*", "aB3" * 8),
        (f"/webhookb2/{_UUID}@{_UUID}/IncomingWebhook/*", f"{_HEX * 2}/{_UUID}/V2a_b"),
        *(
            (f"/triggers/manual/paths/invoke?sv=1.0{each}sig=*", "aB3-" * 10)
            for each in ("&", "&amp;", r"\u0026")
        ),
        ("https://chat.example/hooks/* failed", "a1" * 13),
        (f"/hooks/{'aB' * 12}/*", "aB3" * 16),
        ("https://ntfy.sh/*/json", "shop-alerts"),
        ("curl ntfy.sh/* failed", "shop-alerts"),
    ],
)
def test_secret_of_a_chat_address_is_redacted(template, secret):
    _assert_only_secret_is_replaced(template, secret)


@pytest.mark.parametrize(
    ("template", "secret"),
    [
        ("shop:*@tcp(db:3306)/shop?parseTime=true", "a@b/c:d"),
        ('open "shop:*@unix(/run/mysqld.sock)/shop": EOF', "plain"),
        ("DSN=shop:*@(db)/shop", "plain"),
        ("shop:*@/shop", "plain"),
        ("shop:*@cloudsql(project:region:db)/shop", "plain"),
        ("shop:*@db:5432/shop", "plain"),
        ("shop:*@[::1]:5432/shop", "a@b"),
        ("dial shop:*@db.example:5432 failed", "hunter2"),
        ("shop:*@tc…", "plain"),
        ("shop:*@db.exa…", "hunter2"),
        ("jdbc:oracle:thin:shop/*@db:1521:orcl", "plain"),
        ("jdbc:oracle:oci:shop/*@alias", "a@b"),
        ("jdbc:oracle:thin:shop/*@alias", '"a b/c"'),
        ("jdbc:oracle:thin:shop/*…", "pla"),
        ("shop/*@db:1521/orcl", "plain"),
        ("shop/*@//db/orcl", "plain"),
        ("shop/*@(DESCRIPTION=(ADDRESS=(HOST=db)))", "plain"),
        ("sqlplus -S shop/*@alias", "plain"),
    ],
)
def test_password_of_a_database_address_is_redacted(template, secret):
    _assert_only_secret_is_replaced(template, secret)


@pytest.mark.parametrize("start", ["zs_", "hf_", "zsinvite1", "SG.", "whsec_"])
def test_truncated_token_is_redacted(start):
    for length in range(1, 70):
        _assert_only_secret_is_replaced("use *…", start + ("Zq7" * 30)[:length])


@pytest.mark.parametrize(
    "text",
    [
        *("user@host", "a/b@c", "root@db:5432/shop", "root@tcp(db:3306)/shop"),
        *("git@example.org:shop/api.git", "ssh:git@example.org:22/shop/api"),
        *("mailto:bob1@example.org", "sip:bob1@example.org:5060", "to:bob@example.org"),
        *(f"library/nginx@sha256:{_HEX * 4}", f"nginx:1.27-alpine3@sha256:{'12' * 32}"),
        *("nginx:1.27-alpine3@sha256:12…", "npm:left-pad2@1.3.0", "@types/node@20.1.0"),
        *("actions/checkout@v5", "shop/api@refs/heads/main", "shop:api:1.0rc1@aar"),
        *("example.org/shop/api@v1.2.3/main.go:12", "HTTP/web1@EXAMPLE.ORG:88"),
        *("shop:${DB_PASSWORD}@tcp(db)/shop", "shop:%s@tcp(db)/shop"),
        *("jdbc:oracle:thin:@db:1521/orcl", "jdbc:oracle:thin:@//db:1521/orcl"),
        *("sqlplus / as sysdba", "import a from '@/components/a'"),
        *("hf_hub_download", "hf_hub_down…", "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"),
        *(
            f"hf_{_HEX * 3}",
            "npm_config_user_agent",
            "npm_package_dependencies_left_pad",
        ),
        "zs_http_server_request_duration_seconds_bucket_p99_total",
        *(
            "tk_messagebox",
            f"tk_{_HEX * 2}",
            f"pypi-{_UUID}",
            "glrt-is-the-prefix-of-runners",
        ),
        *("xapp-1", "SG.example.org", f"Xhf_{'aB3' * 12}", "zsinvite1 is the prefix"),
        *(
            "/.git/hooks/pre-commit",
            "/hooks/useAuthenticatedUserProfile",
            "/triggers/42",
        ),
        *(
            "https://docs.ntfy.sh/publish",
            "https://ntfy.sh/v1/health",
            "https://ntfy.sh/",
        ),
        "/api/IncomingWebhook/list",
    ],
)
def test_text_that_resembles_a_credential_is_unchanged(text):
    _assert_only_secret_is_replaced(text, "")
    _assert_only_secret_is_replaced(f"cannot use {text} now", "")


@pytest.mark.parametrize(
    "piece",
    [
        *(
            "hf_",
            "zs_aa-",
            "glrt-Ab.",
            "ya29.",
            "whsec_Ab/",
            "xapp-1-",
            "1Q~",
            "pypi-Abc",
        ),
        *("a:", "a:=", "a/", "a:1b@", "a/b@", "=a:1b@c", 'a/"', "@a", "@a.", "a"),
        *("sqlplus a/b@", "jdbc:oracle:thin:a/b@", "/hooks/a", "/IncomingWebhook/"),
    ],
)
def test_time_is_linear_in_the_length_of_adversarial_text(piece):
    clean = build_sanitiser(SanitiseConfig(max_value_chars=10**6)).clean_text

    def cost_s(length):
        # The ends pass every prefilter.
        text = f"@( hf_… {piece * (length // len(piece))} hook/ @("
        started_s = time.process_time()
        clean(text)
        return time.process_time() - started_s

    # Quadratic time would give a ratio of 100.
    assert cost_s(20_000) < 30 * min(cost_s(2_000), cost_s(2_000)) + 0.05


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("key=Qz12345678", "key=[redacted]"),
        ("key=user:1234 missed the cache", "key=user:1234 missed the cache"),
        ("sort.key=created_at&page=2", "sort.key=created_at&page=2"),
    ],
)
def test_key_is_a_secret_at_the_start_of_a_query_without_a_question_mark(
    text, expected
):
    assert build_sanitiser(SanitiseConfig())("url.query", text) == expected
