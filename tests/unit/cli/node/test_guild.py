"""Text rendering of guilds."""

import pytest

from zerostate.cli.node.guild import GuildEntry, details, table
from zerostate.cli.responses import parse_response
from zerostate.cli.text import format_age
from zerostate.errors import ProcessError
from zerostate.units import NS_PER_S

NOW_NS = 1_800_000_000 * NS_PER_S
MEMBER = {
    "peer_id": "12D3KooWa",
    "role": "executor",
    "capabilities": ["wasm", "gpu"],
    "price_base": 5,
    "price_per_gigafuel": 7,
    "heartbeat_age_s": 61.5,
}
CREATOR = {
    "peer_id": "12D3KooWb",
    "role": "creator",
    "capabilities": [],
    "price_base": None,
    "price_per_gigafuel": None,
    "heartbeat_age_s": None,
}
OPEN = {
    "guild_id": "guild-1",
    "state": "open",
    "end_reason": None,
    "ended_unix_ns": None,
    "role": "creator",
    "creator": "12D3KooWb",
    "members": [CREATOR, MEMBER],
    "version": 2,
    "epoch": 3,
    "max_members": 5,
    "expires_unix_ns": NOW_NS + 7200 * NS_PER_S,
}
ENDED = OPEN | {
    "guild_id": "guild-22",
    "state": "ended",
    "end_reason": "evicted",
    "ended_unix_ns": NOW_NS - 90 * NS_PER_S,
    "role": None,
    "epoch": None,
    "max_members": None,
}


def text(lines):
    return "\n".join(lines)


def test_table_has_row_per_guild():
    guilds = [parse_response(GuildEntry, raw, "a guild") for raw in (OPEN, ENDED)]

    assert text(table(guilds, now_unix_ns=NOW_NS)) == (
        "GUILD     STATE    ROLE     MEMBERS  TIME\n"
        "guild-1   open     creator  2 of 5   2 h left\n"
        "guild-22  evicted  none     2        1 min ago"
    )


def test_empty_table_prints_placeholder():
    assert list(table([], now_unix_ns=NOW_NS)) == ["No guilds."]


def test_details_list_members():
    assert text(
        details(parse_response(GuildEntry, OPEN, "a guild"), now_unix_ns=NOW_NS)
    ) == (
        "Guild      guild-1\n"
        "State      open\n"
        "Time       2 h left\n"
        "Creator    12D3KooWb\n"
        "Our role   creator\n"
        "Members    2 of 5\n"
        "Version    2\n"
        "Key epoch  3\n"
        "\n"
        "MEMBER     ROLE      CAPABILITIES  PRICE           LAST SEEN\n"
        "12D3KooWb  creator   -             -               -\n"
        "12D3KooWa  executor  wasm, gpu     5 + 7/gigafuel  1 min ago"
    )


def test_control_characters_are_escaped():
    member = MEMBER | {"capabilities": ["\x1b[2Jwasm\n"]}
    shown = details(
        parse_response(GuildEntry, OPEN | {"members": [member]}, "a guild"),
        now_unix_ns=NOW_NS,
    )

    assert "\\x1b[2Jwasm\\n" in text(shown)


@pytest.mark.parametrize(
    "raw",
    [
        None,
        [],
        {},
        OPEN | {"version": "2"},
        OPEN | {"members": [{}]},
        OPEN | {"members": [MEMBER | {"role": None}]},
        OPEN | {"end_reason": 1},
    ],
)
def test_malformed_guild_is_rejected(raw):
    with pytest.raises(
        ProcessError, match="invalid response from the node: expected a guild"
    ):
        parse_response(GuildEntry, raw, "a guild")


def test_unknown_fields_are_ignored():
    assert parse_response(
        GuildEntry, OPEN | {"mood": "good"}, "a guild"
    ) == parse_response(GuildEntry, OPEN, "a guild")


@pytest.mark.parametrize(
    ("seconds", "expected"),
    [
        (-5, "0 s"),
        (0, "0 s"),
        (59, "59 s"),
        (60, "1 min"),
        (3599, "59 min"),
        (3600, "1 h"),
        (86_399, "23 h"),
        (3 * 86_400 + 1, "3 d"),
    ],
)
def test_format_age_uses_largest_unit(seconds, expected):
    assert format_age(seconds) == expected
