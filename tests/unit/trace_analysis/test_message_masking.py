import pytest

from kit.export.secret_samples import HARMLESS, SECRETS
from zerostate._base.redaction.messages import without_secrets
from zerostate.trace_analysis.incidents.shared.facts import shorten, shorten_error
from zerostate.trace_analysis.reading.shape import _first_line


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
        ('{"password": "a b", "id": 1}', '{"password": REDACTED, "id": 1}'),
        (r"{\"token\":\"a\\\"b\",\"id\":1}", r"{\"token\":REDACTED,\"id\":1}"),
        ("{'X-Api-Key': b'a'}", "{'X-Api-Key': REDACTED}"),
        ('{"secret"=>"a"}', '{"secret"=>REDACTED}'),
        ("{ password: 'a b' }", "{ password: REDACTED }"),
        ("{User:shop Password:abc}", "{User:shop Password:REDACTED}"),
        ("password: hunter2, port: 1", "password: REDACTED, port: 1"),
        ("X-Api-Key: 0123456789abcdef", "X-Api-Key: REDACTED"),
        ("Authorization: Basic YTpi", "Authorization: Basic REDACTED"),
        ("authorization: token 0123456789ab", "authorization: token REDACTED"),
        (r"value b'Bearer abcd-1234-efgh\n'", r"value b'Bearer REDACTED\n'"),
        (r"value b'Basic YTpi\n'", r"value b'Basic REDACTED\n'"),
        ("['db', '--password', 'a', '-v']", "['db', '--password', REDACTED, '-v']"),
        ("'db --auth-token hunter2' failed", "'db --auth-token REDACTED' failed"),
        ("url: /bot123456:a-b/getMe", "url: /bot123456:REDACTED/getMe"),
        ("url: /services/T01/B01/abc", "url: /services/T01/B01/REDACTED"),
        (f"/api/webhooks/{10**17}/a-b", f"/api/webhooks/{10**17}/REDACTED"),
        ("pg://shop:a@db1:5432,db…", "pg://REDACTED@db1:5432,db…"),
        ("{Password:a.b(1)c}", "{Password:REDACTED}"),
        ("{Password:a.b(1) Port:1}", "{Password:REDACTED) Port:1}"),
        ("db/password: 'a'", "db/password: REDACTED"),
        ("pg://admin:p@ss,word…", "pg://REDACTED…"),
        ("pg://admin:1234,abcd…", "pg://REDACTED…"),
        ("pg://shop:a,b…", "pg://REDACTED…"),
        ("pg://shop:a@b…", "pg://REDACTED…"),
        ("http://shop:8080/@alice/…", "http://shop:8080/@alice/…"),
    ],
)
def test_only_credentials_are_masked(text, expected):
    assert without_secrets(text) == without_secrets(expected) == expected


@pytest.mark.parametrize("truncate", [shorten, shorten_error, _first_line])
@pytest.mark.parametrize(
    "secret",
    [
        "amqp://shop:ZZZZZZ@broker",
        "password=ZZZZZZ",
        "password='ZZ ZZ ZZ'",
        '{"token": "ZZ ZZ"}',
        "Bearer ZZZZZZZZZZZZ1",
        "password: ZZZZ1",
        "/bot123456:ZZZZ",
        "Cookie: id=ZZZZ",
        "AIza" + "Z" * 35,
    ],
)
def test_truncation_at_any_position_reveals_no_part_of_a_secret(truncate, secret):
    for offset in range(600):
        text = f"{'.' * offset} {secret} {'.' * (600 - offset)}"
        assert "Z" not in without_secrets(truncate(text)), offset


@pytest.mark.parametrize(
    "text",
    [
        'password authentication failed for user "x"',
        "Access denied for user 'x'@'db' (using password: YES)",
        "(using password:NO)",
        "invalid password: too short",
        "cannot reset password: 503 Service Unavailable",
        "cannot check password: x509: unknown authority",
        "cannot change password: ORA-28003",
        "Password::verify failed",
        "invalid token: signature has expired",
        "Unexpected token: '<'",
        "cannot read token: /run/k8s/account",
        "Bearer authentication failed",
        'Bearer error="invalid_token"',
        "authorization: token expired",
        'Post "http://login/token": "EOF"',
        '{"password": ["is required"], "max_tokens": "9", "token": null}',
        "--password is required",
        "['psql', '--no-password', 'shop']",
        "['psql', '--password', '--host', 'db']",
        "GET /services/team/billing/status",
        "cannot load credentials: connection refused",
        "invalid cookie: signature has expired",
        "open /etc/passwd: read-only file system",
        "postgresql://db1:5432,db2:5432,d…",
        "postgresql://db1.example,db2.example:54…",
        "postgresql://[::1]:5432,[:…",
        "postgresql://REDACTED@db1.exa…",
        *HARMLESS,
    ],
)
def test_message_about_a_credential_is_unchanged(text: str) -> None:
    assert without_secrets(text) == text


@pytest.mark.parametrize("pattern", SECRETS)
def test_secrets_that_the_library_redacts_are_masked(pattern: str) -> None:
    for text, secret in SECRETS[pattern]:
        masked = without_secrets(text)

        assert secret not in masked
        assert without_secrets(masked) == masked
