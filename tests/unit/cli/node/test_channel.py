"""``zerostate channel`` against the control socket of a node that has one channel."""

import json
import threading
from contextlib import contextmanager
from dataclasses import replace

import pytest
import trio

from kit.payment.one_channel import CHANNEL, SETTLEMENT, VIEW, OneChannel
from zerostate.cli.main import main
from zerostate.cli.node.channel import ChannelEntry, details, table, transaction
from zerostate.cli.node.client import parsed
from zerostate.errors import ChainUnreachableError, InsufficientGasError, ProcessError
from zerostate.node.control.channels import ChannelCommands
from zerostate.node.control.server import ControlServer
from zerostate.units import NS_PER_S, Minor


@contextmanager
def served(channels, data_dir):
    """Answer on the node's control socket in another thread inside the block."""
    commands = ChannelCommands(channels, lambda trace_id: f"http://page/{trace_id}")
    server = ControlServer(data_dir / "control.sock", commands.methods())
    listening = threading.Event()
    scope = trio.CancelScope()
    token = None

    async def serve():
        nonlocal token
        token = trio.lowlevel.current_trio_token()
        with scope:
            async with trio.open_nursery() as nursery:
                await nursery.start(server.serve)
                listening.set()

    thread = threading.Thread(target=trio.run, args=(serve,))
    thread.start()
    try:
        assert listening.wait(10)
        yield
    finally:
        token.run_sync_soon(scope.cancel)
        thread.join(10)


@pytest.fixture
def channel(tmp_path, capsys):
    """Run the command against a node; return its exit code, output and errors."""
    channels = OneChannel(step_s=0)

    def run(*words):
        with served(channels, tmp_path):
            code = main(["channel", *words, "--node", str(tmp_path)])
        told = capsys.readouterr()
        return code, told.out, told.err

    run.channels = channels
    return run


def test_channels_are_listed(channel):
    code, output, errors = channel("list")
    assert (code, errors) == (0, "")
    assert output.splitlines()[1].startswith(f"{CHANNEL}  …")
    code, output, _ = channel("list", "--json")
    (told,) = json.loads(output)["channels"]
    assert told["channel_id"] == CHANNEL


def test_a_channel_is_shown(channel):
    channel.channels.now = replace(VIEW, phase="settled", settlement=SETTLEMENT)
    code, output, errors = channel("show", CHANNEL)
    assert (code, errors) == (0, "")
    assert f"Trace        http://page/{SETTLEMENT.trace_id}" in output.splitlines()


def test_why_a_channel_cannot_pay_now_is_told(channel):
    channel.channels.now = replace(VIEW, is_compared=False, in_flight=Minor(20))
    _, output, _ = channel("show", CHANNEL)
    lines = output.splitlines()
    assert "Phase        open (restored)" in lines
    assert "In flight    20, which the payee has not signed" in lines
    assert any(
        "nothing is signed before the counterparty has" in line for line in lines
    )


@pytest.mark.parametrize(
    ("window_s", "phase"), [(60, "opening"), (0, "opening (unfunded)")]
)
def test_a_deposit_that_is_awaited_is_not_unfunded(channel, window_s, phase):
    view = replace(VIEW, phase="opening", funded=False, window_s=window_s)
    channel.channels.now = view
    _, output, _ = channel("show", CHANNEL)
    assert f"Phase        {phase}" in output.splitlines()


def test_a_channel_is_closed_and_its_settlement_shown(channel):
    code, output, errors = channel("close", CHANNEL)
    assert code == 0
    assert channel.channels.calls == [("close", CHANNEL, False, False)]
    assert "Settled      by both, for 130907 gas" in output.splitlines()
    assert "not settled yet" not in errors


def test_a_close_that_is_only_begun_says_what_is_still_to_come(channel):
    channel.channels.is_slow = True
    code, output, errors = channel("close", CHANNEL, "--force", "--wait")
    assert code == 0
    assert channel.channels.calls == [("close", CHANNEL, True, True)]
    assert "Phase        disputed" in output.splitlines()
    assert "not settled yet: its window has to pass first" in errors


def test_a_dispute_shows_its_transaction(channel):
    code, output, _ = channel("dispute", CHANNEL)
    assert (code, output.splitlines()[0]) == (0, "Transaction  0xee")
    channel.channels.receipt = None
    code, output, _ = channel("dispute", CHANNEL)
    assert (code, output) == (
        0,
        "Nothing to answer: the chain knows no older state than this node.\n",
    )


def test_a_part_is_withdrawn(channel):
    code, output, _ = channel("withdraw", CHANNEL, "--to-payee", "5", "--json")
    assert code == 0
    assert json.loads(output)["tx"]["block_number"] == 9
    assert channel.channels.calls == [("withdraw", CHANNEL, 0, 5)]


UNKNOWN = "0x" + "9" * 64


@pytest.mark.parametrize(
    ("words", "code", "says"),
    [
        (["show", UNKNOWN], "channel_not_found", f"no channel {UNKNOWN}"),
        (["close", UNKNOWN], "channel_not_found", f"no channel {UNKNOWN}"),
        (["show", "mine"], "invalid_query", "channel_id: not a channel id: 'mine'"),
        (["withdraw", CHANNEL], "invalid_query", "nothing is to be paid out"),
    ],
)
def test_what_cannot_be_is_refused_with_exit_code_2(channel, words, code, says):
    exit_code, output, errors = channel(*words, "--json")
    assert exit_code == 2
    assert json.loads(output)["error"]["code"] == code
    assert says in json.loads(output)["error"]["message"]
    assert errors.startswith("error: ")


@pytest.mark.parametrize(
    ("failure", "code", "hint"),
    [
        (ChainUnreachableError("the chain is gone"), 3, ""),
        (InsufficientGasError("no gas"), 1, "zerostate key show prints its address"),
    ],
)
def test_a_close_that_fails_is_told_with_what_to_do(channel, failure, code, hint):
    channel.channels.fails = failure
    exit_code, output, errors = channel("close", CHANNEL)
    assert (exit_code, output) == (code, "")
    assert f"error: {failure}" in errors
    assert hint in errors


def test_negative_amounts_are_wrong_usage(channel):
    code, _, errors = channel("withdraw", CHANNEL, "--to-payer", "-1")
    assert code == 2
    assert "--to-payer" in errors


def test_without_a_node_that_is_told(tmp_path, capsys):
    assert main(["channel", "list", "--node", str(tmp_path)]) == 3
    assert f"no node runs on {tmp_path}" in capsys.readouterr().err


NOW_S = 1_800_000_000
NOW_NS = NOW_S * NS_PER_S
OPEN = {
    "channel_id": "0xaa",
    "peer_id": "12D3KooWbcdefghijk",
    "role": "payer",
    "phase": "open",
    "funded": True,
    "deposit": 1000,
    "deposit_payee": 0,
    "paid": 7,
    "withdrawn_payer": 0,
    "withdrawn_payee": 0,
    "nonce": 3,
    "window_s": 86_400,
    "expires_unix_s": NOW_S + 7200,
    "deadline_s": 0,
    "tx_hash": "0xcc",
    "settlement": None,
    "in_flight": 0,
    "is_compared": True,
}
UNFUNDED = OPEN | {
    "channel_id": "0xbbbb",
    "funded": False,
    "nonce": -1,
    "window_s": 0,
    "expires_unix_s": 0,
    "tx_hash": "",
}
DISPUTED = OPEN | {
    "phase": "disputed",
    "deadline_s": NOW_S + 90,
    "deposit_payee": 50,
    "withdrawn_payee": 4,
}
SETTLED = OPEN | {
    "phase": "settled",
    "deadline_s": NOW_S - 90,
    "settlement": {
        "channel_id": "0xaa",
        "tx_hash": "0xdd",
        "block_number": 12,
        "gas_used": 130_907,
        "cooperative": True,
        "net": 7,
        "claimed": 993,
        "trace_id": "ab" * 16,
        "span_id": "cd" * 8,
        "trace_url": "http://127.0.0.1:16686/trace/abab",
    },
}


def text(lines):
    return "\n".join(lines)


def shown(raw):
    return text(details(parsed(ChannelEntry, raw, "a channel"), now_unix_ns=NOW_NS))


def test_a_list_has_a_line_for_each_channel():
    channels = [
        parsed(ChannelEntry, raw, "a channel")
        for raw in (OPEN, UNFUNDED, DISPUTED, SETTLED)
    ]

    assert text(table(channels, now_unix_ns=NOW_NS)) == (
        "CHANNEL  PEER       ROLE   PHASE            DEPOSIT  PAID  TIME\n"
        "0xaa     …defghijk  payer  open             1000     7     expires: 2 h left\n"
        "0xbbbb   …defghijk  payer  open (unfunded)  1000     7     -\n"
        "0xaa     …defghijk  payer  disputed         1050     7     window: 1 min left\n"
        "0xaa     …defghijk  payer  settled          1000     7     -"
    )


def test_without_channels_that_is_said():
    assert list(table([], now_unix_ns=NOW_NS)) == ["No channels."]


def test_an_open_channel_is_shown_with_its_money_and_its_end():
    assert shown(OPEN) == (
        "Channel      0xaa\n"
        "Phase        open\n"
        "Peer         12D3KooWbcdefghijk\n"
        "Our role     payer\n"
        "Deposit      1000\n"
        "Paid         7\n"
        "Withdrawn    0\n"
        "In flight    nothing\n"
        "Nonce        3\n"
        "Window       1 d\n"
        "Expires      2027-01-15 10:00:00 UTC (2 h left)\n"
        "Transaction  0xcc"
    )


def test_an_unfunded_channel_has_no_window_and_no_transaction():
    assert shown(UNFUNDED).splitlines() == [
        "Channel    0xbbbb",
        "Phase      open (unfunded)",
        "Peer       12D3KooWbcdefghijk",
        "Our role   payer",
        "Deposit    1000",
        "Paid       7",
        "Withdrawn  0",
        "In flight  nothing",
        "Nonce      none yet",
    ]


def test_what_the_payee_has_not_signed_yet_is_told():
    lines = shown(OPEN | {"in_flight": 5}).splitlines()
    assert "In flight    5, which the payee has not signed" in lines


def test_a_restored_channel_is_told_from_others():
    restored = OPEN | {"is_compared": False}
    lines = shown(restored).splitlines()
    assert "Phase        open (restored)" in lines
    assert any(line.startswith("Restored     from a backup; ") for line in lines)
    listed = text(
        table([parsed(ChannelEntry, restored, "a channel")], now_unix_ns=NOW_NS)
    )
    assert "open (restored)" in listed


def test_a_disputed_channel_is_shown_with_its_deadline():
    lines = shown(DISPUTED).splitlines()
    assert "Deadline     2027-01-15 08:01:30 UTC (1 min left)" in lines
    assert "Deposit      1000 of the payer, 50 of the payee" in lines
    assert "Withdrawn    0 of the payer, 4 of the payee" in lines


def test_a_window_that_is_over_is_told():
    over = DISPUTED | {"deadline_s": NOW_S - 1}
    assert "(over)" in shown(over)
    assert "window: over" in text(
        table([parsed(ChannelEntry, over, "a channel")], now_unix_ns=NOW_NS)
    )


def test_a_settled_channel_is_shown_with_its_trace():
    assert shown(SETTLED).splitlines()[-5:] == [
        "Settled      by both, for 130907 gas",
        "Settled in   0xdd (block 12)",
        "Settled net  7",
        "Claimed      993",
        "Trace        http://127.0.0.1:16686/trace/abab",
    ]
    assert "Deadline" not in shown(SETTLED)


@pytest.mark.parametrize(
    ("changes", "last"),
    [
        ({"trace_url": None}, f"Trace        {'ab' * 16}"),
        ({"trace_url": None, "trace_id": ""}, "Trace        none"),
    ],
)
def test_without_a_page_the_traces_id_is_shown(changes, last):
    raw = SETTLED | {"settlement": SETTLED["settlement"] | changes}
    assert shown(raw).splitlines()[-1] == last


def test_an_end_that_one_end_forced_is_told():
    raw = SETTLED | {"settlement": SETTLED["settlement"] | {"cooperative": False}}
    assert "by one party, after the window" in shown(raw)


def test_what_others_wrote_cannot_command_the_terminal():
    assert "\\x1b[2J" in shown(OPEN | {"peer_id": "\x1b[2J"})


@pytest.mark.parametrize(
    "raw",
    [
        None,
        {},
        OPEN | {"nonce": "3"},
        OPEN | {"funded": 1},
        OPEN | {"settlement": {}},
        {name: value for name, value in OPEN.items() if name != "phase"},
    ],
)
def test_what_is_no_channel_is_refused(raw):
    with pytest.raises(ProcessError, match="the node's answer is not a channel"):
        parsed(ChannelEntry, raw, "a channel")


def test_what_a_newer_node_tells_beside_is_let_pass():
    assert parsed(ChannelEntry, OPEN | {"mood": "good"}, "a channel") == parsed(
        ChannelEntry, OPEN, "a channel"
    )


def test_a_transaction_is_told():
    raw = {"tx_hash": "0xdd", "block_number": 9, "gas_used": 5, "fee_wei": 50}
    assert text(transaction(raw)) == (
        "Transaction  0xdd\nBlock        9\nGas          5, for 50 wei"
    )
    with pytest.raises(ProcessError, match="not a transaction"):
        list(transaction({"tx_hash": 1}))
