import json
from datetime import UTC, datetime, timedelta

import httpx
import pytest
from starlette.responses import PlainTextResponse

from zerostate.cli.main import main
from zerostate.errors import ConfigError
from zerostate.stack.access.ingest_auth import TokenAuthenticator
from zerostate.stack.access.token_file import add_token
from zerostate.stack.access.tokens import TOKENS_FILE, Tokens, read_tokens
from zerostate.stack.ui import AccessGuard
from zerostate.testing import FakeClock


@pytest.mark.threat("old-token")
async def test_expired_token_and_its_session_are_rejected(tmp_path):
    clock = FakeClock()
    expires = datetime.fromtimestamp(clock.wall_ns() // 10**9 + 60, UTC)
    secret = add_token(tmp_path, "anna", ["read", "write"], expires)
    tokens = Tokens(tmp_path / TOKENS_FILE, clock=clock)
    bearer = {"authorization": f"Bearer {secret}"}
    guard = AccessGuard(PlainTextResponse("data"), host="127.0.0.1", tokens=tokens)
    transport = httpx.ASGITransport(guard)
    async with httpx.AsyncClient(transport=transport, base_url="http://a.test") as http:
        assert (await http.get("/", params={"token": secret})).status_code == 303
        clock.advance(59)
        assert (await http.get("/")).text == "data"
        assert TokenAuthenticator(tokens).deny(bearer) is None
        clock.advance(1)
        for options in ({}, {"headers": bearer}, {"params": {"token": secret}}):
            response = await http.get("/", **options)
            assert response.status_code == 401
            assert "token anna expired at" in response.text
        assert (
            "has expired" in (await http.get("/", headers={"accept": "text/html"})).text
        )
    denial = TokenAuthenticator(tokens).deny(bearer)
    assert (denial.http_status, "expired" in denial.message) == (401, True)


def test_file_of_version_1_keeps_its_permissions_and_expiry_when_rewritten(tmp_path):
    common = {"digest": "0" * 64, "created": "2026-01-31"}
    flagged = {
        "name": "a",
        "permissions": ["read"],
        "may_triage": True,
        "may_notify": True,
    }
    expiring = {
        "name": "b",
        "permissions": ["delete"],
        "expires": "2100-01-01T00:00:00Z",
    }
    lists = {"tokens": [flagged | common], "extended_tokens": [expiring | common]}
    path = tmp_path / TOKENS_FILE
    path.write_text(json.dumps({"version": 1, **lists}))

    add_token(tmp_path, "c", ["read"])

    assert json.loads(path.read_text())["version"] == 2
    assert [(e.name, e.permissions, e.expires) for e in read_tokens(path)] == [
        ("a", {"read", "triage", "notify"}, None),
        ("b", {"delete"}, datetime(2100, 1, 1, tzinfo=UTC)),
        ("c", {"read"}, None),
    ]


def test_malformed_expiry_is_an_error(tmp_path):
    add_token(tmp_path, "anna", ["read"], datetime(2100, 1, 1, tzinfo=UTC))
    path = tmp_path / TOKENS_FILE
    path.write_text(path.read_text().replace("2100-01-01T00:00:00Z", "soon"))
    with pytest.raises(ConfigError, match="malformed expiry"):
        read_tokens(path)


def test_temporary_token_cannot_delete():
    tokens = Tokens(None)
    permissions = tokens.find(tokens.add_temporary()).permissions
    assert permissions == {"read", "write", "triage"}


def test_token_add_accepts_lifetime_or_date(tmp_path, capsys):
    data = ["--data", str(tmp_path)]
    for name, text in {
        "a": "90 days",
        "b": "2100-01-31",
        "c": "2100-01-31 12:00+02:00",
    }.items():
        assert main(["token", "add", name, "--delete", "--expires", text, *data]) == 0
    add_token(tmp_path, "d", ["read"], datetime(2020, 1, 1, tzinfo=UTC))
    remaining = read_tokens(tmp_path / TOKENS_FILE)[0].expires - datetime.now(UTC)
    assert timedelta(days=89) < remaining <= timedelta(days=90)
    capsys.readouterr()
    assert main(["token", "list", *data]) == 0
    _, _, b, c, d = capsys.readouterr().out.splitlines()
    assert b.endswith("2100-01-31T00:00:00Z")
    assert c.endswith("2100-01-31T10:00:00Z")
    assert d.endswith("2020-01-01T00:00:00Z (expired)")


@pytest.mark.parametrize("text", ["", "0", "90", "-1d", "2020-01-01", "99999y", "soon"])
def test_token_add_rejects_invalid_expiry(tmp_path, capsys, text):
    command = [
        "token",
        "add",
        "a",
        "--read",
        f"--expires={text}",
        "--data",
        str(tmp_path),
    ]
    assert main(command) != 0
    assert "--expires" in capsys.readouterr().err
    assert not (tmp_path / TOKENS_FILE).exists()
