"""Token storage, reloading, revocation and permission checks."""

import json
import logging
import stat

import pytest

from zerostate.errors import ConfigError
from zerostate.stack.access.ingest_auth import TokenAuthenticator
from zerostate.stack.access.token_file import MAX_TOKENS, add_token, revoke_token
from zerostate.stack.access.tokens import (
    TOKENS_FILE,
    Token,
    Tokens,
    read_tokens,
    session_of,
    track_hash,
)
from zerostate.testing import FakeClock


@pytest.mark.threat("token-disclosure")
def test_token_is_verified_without_storing_its_secret(tmp_path):
    secret = add_token(tmp_path, "shop", ["write"])

    tokens = Tokens(tmp_path / TOKENS_FILE)
    token = tokens.find(secret)
    assert (token.name, token.permissions) == ("shop", {"write"})
    assert tokens.find_session(session_of(secret)) == token
    stored = (tmp_path / TOKENS_FILE).read_text()
    assert secret not in stored
    assert session_of(secret) not in stored
    # Secret, cookie and digest are not interchangeable.
    assert tokens.find(session_of(secret)) is None
    assert tokens.find(token.digest) is None
    assert tokens.find_session(token.digest) is None


def test_temporary_token_has_all_permissions_and_is_not_stored(tmp_path):
    tokens = Tokens(tmp_path / TOKENS_FILE)
    assert not tokens

    secret = tokens.add_temporary()

    assert tokens.find(secret).permissions == {"read", "write", "triage"}
    assert (
        TokenAuthenticator(tokens).deny({"authorization": f"Bearer {secret}"}) is None
    )
    assert list(tmp_path.iterdir()) == []


def test_token_file_is_private(tmp_path):
    add_token(tmp_path / "new", "shop", ["write"])

    for path in (tmp_path / "new", tmp_path / "new" / TOKENS_FILE):
        assert stat.S_IMODE(path.stat().st_mode) & 0o077 == 0


@pytest.mark.threat("old-token")
def test_reload_picks_up_added_and_revoked_tokens(tmp_path):
    clock = FakeClock()
    first = add_token(tmp_path, "first", ["read"])
    tokens = Tokens(tmp_path / TOKENS_FILE, clock=clock)
    second = add_token(tmp_path, "second", ["read"])
    revoke_token(tmp_path, "first")

    assert tokens.find(first) is None
    assert tokens.find(second).name == "second"


def test_deleting_token_file_revokes_all_tokens(tmp_path):
    clock = FakeClock()
    secret = add_token(tmp_path, "shop", ["write"])
    tokens = Tokens(tmp_path / TOKENS_FILE, clock=clock)
    (tmp_path / TOKENS_FILE).unlink()

    clock.advance(1)

    assert tokens.find(secret) is None


def test_malformed_file_on_reload_keeps_previous_tokens(tmp_path, caplog):
    clock = FakeClock()
    secret = add_token(tmp_path, "shop", ["write"])
    tokens = Tokens(tmp_path / TOKENS_FILE, clock=clock)
    (tmp_path / TOKENS_FILE).write_text('{"version": 1, "tokens": ["zs_mine"')

    clock.advance(1)

    assert tokens.find(secret).name == "shop"
    [record] = caplog.records
    assert record.levelno == logging.ERROR
    assert "keeping the previous tokens" in record.message


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ('{"version": 3, "tokens": []}', "unsupported version 3"),
        ('{"version": 1}', "not a valid token file"),
        (
            '{"version": 1, "tokens": [{"name": "a", "secret": "zs_mine"}]}',
            "malformed token entry",
        ),
    ],
)
def test_invalid_file_is_rejected_without_quoting_it(tmp_path, text, problem):
    (tmp_path / TOKENS_FILE).write_text(text)

    with pytest.raises(ConfigError, match=problem) as caught:
        Tokens(tmp_path / TOKENS_FILE)

    assert "zs_mine" not in str(caught.value)


@pytest.mark.parametrize("name", ["", "two words", "x" * 65, "a\nb", "../x"])
def test_invalid_token_name_is_rejected(tmp_path, name):
    with pytest.raises(ConfigError, match="invalid token name"):
        add_token(tmp_path, name, ["read"])


def test_duplicate_name_and_unknown_revocation_are_rejected(tmp_path):
    add_token(tmp_path, "shop", ["read"])

    with pytest.raises(ConfigError, match="token shop already exists"):
        add_token(tmp_path, "shop", ["write"])
    with pytest.raises(ConfigError, match="unknown token ship; existing tokens: shop"):
        revoke_token(tmp_path, "ship")
    revoke_token(tmp_path, "shop")
    assert read_tokens(tmp_path / TOKENS_FILE) == ()


def test_token_count_is_limited(tmp_path):
    entry = {"permissions": [], "digest": "", "created": ""}
    tokens = [entry | {"name": f"t{number}"} for number in range(MAX_TOKENS)]
    document = {"version": 1, "tokens": tokens}
    (tmp_path / TOKENS_FILE).write_text(json.dumps(document))

    with pytest.raises(ConfigError, match="limit of 5000 tokens reached"):
        add_token(tmp_path, "one-more", ["read"])


@pytest.mark.parametrize(
    ("authorization", "codes"),
    [
        ("Bearer writer", None),
        ("bearer  writer ", None),
        ("Bearer reader", (403, 7)),
        ("Bearer other", (401, 16)),
        ("Basic writer", (401, 16)),
        ("Bearer " + "x" * 100_000, (401, 16)),
        ("", (401, 16)),
    ],
)
def test_gate_requires_bearer_token_with_write_permission(
    tmp_path, authorization, codes
):
    known = [
        Token(name=name, permissions=frozenset([permission]), digest=track_hash(name))
        for name, permission in (("writer", "write"), ("reader", "read"))
    ]
    gate = TokenAuthenticator(Tokens(tmp_path / "none", known))

    denial = gate.deny({"authorization": authorization})

    assert (denial and (denial.http_status, denial.rpc_code)) == codes
