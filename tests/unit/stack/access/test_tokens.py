"""Tokens: kept as hashes, known and forgotten by a running stack."""

import json
import logging
import stat

import pytest

from zerostate.errors import ConfigError
from zerostate.stack.access.ingest_auth import TokenGate
from zerostate.stack.access.token_file import MAX_TOKENS, add_token, revoke_token
from zerostate.stack.access.tokens import (
    TOKENS_FILE,
    Token,
    Tokens,
    digest_of,
    read_tokens,
    session_of,
)
from zerostate.testing import FakeClock


def test_a_token_is_known_again_and_what_is_stored_does_not_tell_it(tmp_path):
    secret = add_token(tmp_path, "shop", ["write"])

    tokens = Tokens(tmp_path / TOKENS_FILE)
    found = tokens.find(secret)
    assert (found.name, found.permissions) == ("shop", {"write"})
    assert tokens.find_session(session_of(secret)) == found
    stored = (tmp_path / TOKENS_FILE).read_text()
    assert secret not in stored
    assert session_of(secret) not in stored
    # Neither the cookie nor what is stored is a token, and what is stored is no cookie.
    assert tokens.find(session_of(secret)) is None
    assert tokens.find(found.digest) is None
    assert tokens.find_session(found.digest) is None


def test_a_stack_without_tokens_can_have_one_for_now(tmp_path):
    tokens = Tokens(tmp_path / TOKENS_FILE)
    assert not tokens

    secret = tokens.add_temporary()

    assert tokens.find(secret).permissions == {"read", "write"}
    assert TokenGate(tokens).deny({"authorization": f"Bearer {secret}"}) is None
    assert list(tmp_path.iterdir()) == []


def test_only_its_owner_may_read_the_file(tmp_path):
    add_token(tmp_path / "new", "shop", ["write"])

    for path in (tmp_path / "new", tmp_path / "new" / TOKENS_FILE):
        assert stat.S_IMODE(path.stat().st_mode) & 0o077 == 0


def test_a_running_stack_takes_new_tokens_and_refuses_revoked_ones(tmp_path):
    clock = FakeClock()
    first = add_token(tmp_path, "first", ["read"])
    tokens = Tokens(tmp_path / TOKENS_FILE, clock=clock)
    second = add_token(tmp_path, "second", ["read"])
    revoke_token(tmp_path, "first")

    clock.advance(1)

    assert tokens.find(first) is None
    assert tokens.find(second).name == "second"


def test_without_its_file_no_token_holds(tmp_path):
    clock = FakeClock()
    secret = add_token(tmp_path, "shop", ["write"])
    tokens = Tokens(tmp_path / TOKENS_FILE, clock=clock)
    (tmp_path / TOKENS_FILE).unlink()

    clock.advance(1)

    assert tokens.find(secret) is None


def test_a_file_that_cannot_be_read_leaves_the_former_tokens_in_force(tmp_path, caplog):
    clock = FakeClock()
    secret = add_token(tmp_path, "shop", ["write"])
    tokens = Tokens(tmp_path / TOKENS_FILE, clock=clock)
    (tmp_path / TOKENS_FILE).write_text('{"version": 1, "tokens": ["zs_mine"')

    clock.advance(1)

    assert tokens.find(secret).name == "shop"
    [record] = caplog.records
    assert record.levelno == logging.ERROR
    assert "former tokens stay in force" in record.message


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ('{"version": 2, "tokens": []}', "has version 2"),
        ('{"version": 1}', "no file with tokens"),
        ('{"version": 1, "tokens": [{"name": "a", "secret": "zs_mine"}]}', "an entry"),
    ],
)
def test_another_file_is_refused_without_telling_what_is_in_it(tmp_path, text, problem):
    (tmp_path / TOKENS_FILE).write_text(text)

    with pytest.raises(ConfigError, match=problem) as caught:
        Tokens(tmp_path / TOKENS_FILE)

    assert "zs_mine" not in str(caught.value)


@pytest.mark.parametrize("name", ["", "two words", "x" * 65, "a\nb", "../x"])
def test_a_name_is_a_short_word(tmp_path, name):
    with pytest.raises(ConfigError, match="is no name for a token"):
        add_token(tmp_path, name, ["read"])


def test_a_name_is_given_once_and_revoked_once(tmp_path):
    add_token(tmp_path, "shop", ["read"])

    with pytest.raises(ConfigError, match="there is a token shop already"):
        add_token(tmp_path, "shop", ["write"])
    with pytest.raises(ConfigError, match="has no token ship; there are: shop"):
        revoke_token(tmp_path, "ship")
    revoke_token(tmp_path, "shop")
    assert read_tokens(tmp_path / TOKENS_FILE) == ()


def test_there_is_a_most(tmp_path):
    entry = {"permissions": [], "digest": "", "created": ""}
    tokens = [entry | {"name": f"t{number}"} for number in range(MAX_TOKENS)]
    document = {"version": 1, "tokens": tokens}
    (tmp_path / TOKENS_FILE).write_text(json.dumps(document))

    with pytest.raises(ConfigError, match="5000 tokens, which is the most"):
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
def test_who_may_write_is_let_in(tmp_path, authorization, codes):
    known = [
        Token(name=name, permissions=frozenset([may]), digest=digest_of(name))
        for name, may in (("writer", "write"), ("reader", "read"))
    ]
    gate = TokenGate(Tokens(tmp_path / "none", known))

    denial = gate.deny({"authorization": authorization})

    assert (denial and (denial.http_status, denial.rpc_code)) == codes
