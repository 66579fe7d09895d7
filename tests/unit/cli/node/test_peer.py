"""Text rendering of peers and bans, and validation of ``--for``."""

import json

import pytest

from zerostate.cli.main import main
from zerostate.cli.node.peer import MAX_BAN_S, ban_line, peers_and_bans
from zerostate.errors import ProcessError
from zerostate.node.control import peers as peer_commands
from zerostate.units import NS_PER_S

NOW_NS = 1_800_000_000 * NS_PER_S
DIRECT = {
    "peer_id": "12D3KooWa",
    "address": "/ip4/127.0.0.1/tcp/4101",
    "relay": None,
    "dialled": True,
    "round_trip_s": 0.0004,
    "clock_offset_ns": -1_500_000,
}
RELAYED = {
    "peer_id": "12D3KooWb",
    "address": "/p2p/12D3KooWc/p2p-circuit",
    "relay": "12D3KooWc",
    "dialled": False,
    "round_trip_s": None,
    "clock_offset_ns": None,
}
PERMANENT = {"peer_id": "12D3KooWd", "until_unix_ns": None}
FOR_AN_HOUR = {"peer_id": "12D3KooWe", "until_unix_ns": NOW_NS + 3600 * NS_PER_S}


def render(**response):
    empty = {"count": 0, "peers": [], "bans": []}
    return list(peers_and_bans(empty | response, NOW_NS))


def test_tables_show_peer_paths_and_ban_expiry():
    lines = render(count=2, peers=[DIRECT, RELAYED], bans=[PERMANENT, FOR_AN_HOUR])

    assert lines == [
        "PEER       PATH                     ROUND TRIP  CLOCK OFFSET",
        "12D3KooWa  /ip4/127.0.0.1/tcp/4101  0.4 ms      -1.5 ms",
        "12D3KooWb  relay 12D3KooWc          -           -",
        "",
        "BANNED     EXPIRES",
        "12D3KooWd  never",
        "12D3KooWe  in 1 h",
    ]


def test_empty_and_truncated_peer_lists_are_marked():
    assert render() == ["No connected peers."]
    assert render(count=9, peers=[DIRECT])[-1] == "… and 8 more"


def test_ban_line_shows_expiry():
    assert ban_line(FOR_AN_HOUR, NOW_NS) == "banned 12D3KooWe; expires in 1 h"
    assert ban_line(PERMANENT, NOW_NS) == "banned 12D3KooWd; expires never"


@pytest.mark.parametrize(
    "response",
    [
        {"peers": None},
        {"peers": [{}], "count": 1},
        {"peers": [DIRECT | {"relay": 7}], "count": 1},
        {"bans": [{"peer_id": "a"}]},
        {"bans": [{"peer_id": "a", "until_unix_ns": "x"}]},
    ],
)
def test_malformed_peer_list_is_rejected(response):
    with pytest.raises(
        ProcessError, match="invalid response from the node: expected a list of peers"
    ):
        render(**response)


@pytest.mark.parametrize("for_s", ["0", "-1", "nan", "inf", "1.000", "1e9"])
def test_invalid_ban_duration_error_names_option(for_s, tmp_path, capsys):
    args = ["node", "ban", "12D3KooWa", f"--for={for_s}", "--json"]

    assert main([*args, "--node", str(tmp_path)]) == 2
    captured = capsys.readouterr()
    assert "--for" in captured.err.splitlines()[0]
    assert "for_s" not in captured.err
    assert json.loads(captured.out)["error"]["code"] == "config"


def test_max_ban_duration_matches_node():
    assert MAX_BAN_S == peer_commands.MAX_BAN_S


def test_peers_and_relays_have_their_names_and_warnings_follow():
    names = {"12D3KooWb": "bob", "12D3KooWc": "hub"}

    lines = render(count=1, peers=[RELAYED], peer_names=names, warnings=["two peers"])

    assert lines[1].split() == ["12D3KooWb", "relay", "hub", "-", "-", "bob"]
    assert lines[2] == "warning: two peers"
