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
from zerostate.cli.responses import parse_response
from zerostate.errors import ChainUnreachableError, InsufficientGasError, ProcessError
from zerostate.node.control.channels import ChannelCommands
from zerostate.node.control.server import ControlServer
from zerostate.units import NS_PER_S, Minor


@contextmanager
def served(channels, data_dir):
    """Serve the node's control socket from another thread during the block."""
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

    def run(*args):
        with served(channels, tmp_path):
            code = main(["channel", *args, "--node", str(tmp_path)])
        captured = capsys.readouterr()
        return code, captured.out, captured.err

    run.channels = channels
    return run


def test_list_prints_channels(channel):
    code, output, errors = channel("list")
    assert (code, errors) == (0, "")
    assert output.splitlines()[1].startswith(f"{CHANNEL}  …")
    code, output, _ = channel("list", "--json")
    (entry,) = json.loads(output)["channels"]
    assert entry["channel_id"] == CHANNEL


def test_show_prints_settlement_trace(channel):
    channel.channels.now = replace(VIEW, phase="settled", settlement=SETTLEMENT)
    code, output, errors = channel("show", CHANNEL)
    assert (code, errors) == (0, "")
    assert f"Trace        http://page/{SETTLEMENT.trace_id}" in output.splitlines()


def test_show_explains_why_channel_cannot_pay(channel):
    channel.channels.now = replace(VIEW, is_compared=False, in_flight=Minor(20))
    _, output, _ = channel("show", CHANNEL)
    lines = output.splitlines()
    assert "Phase        open (restored)" in lines
    assert "In flight    20 (not signed by the payee)" in lines
    assert any("signing is suspended until the counterparty" in line for line in lines)


@pytest.mark.parametrize(
    ("window_s", "phase"), [(60, "opening"), (0, "opening (unfunded)")]
)
def test_pending_deposit_is_not_shown_as_unfunded(channel, window_s, phase):
    view = replace(VIEW, phase="opening", funded=False, window_s=window_s)
    channel.channels.now = view
    _, output, _ = channel("show", CHANNEL)
    assert f"Phase        {phase}" in output.splitlines()


def test_close_prints_settlement(channel):
    code, output, errors = channel("close", CHANNEL)
    assert code == 0
    assert channel.channels.calls == [("close", CHANNEL, False, False)]
    assert "Settled      cooperatively, for 130907 gas" in output.splitlines()
    assert "not settled yet" not in errors


def test_unilateral_close_notes_pending_settlement(channel):
    channel.channels.is_slow = True
    code, output, errors = channel("close", CHANNEL, "--force", "--wait")
    assert code == 0
    assert channel.channels.calls == [("close", CHANNEL, True, True)]
    assert "Phase        disputed" in output.splitlines()
    assert "not settled yet: the node will settle it after the dispute window" in errors


def test_close_all_closes_unsettled_channels(channel):
    code, output, _ = channel("close", "--all")
    assert (code, output.splitlines()[1].split()[3]) == (0, "settled")
    assert channel("close", "--all")[:2] == (0, "No open channels.\n")
    assert channel.channels.calls == [("close", CHANNEL, False, False)]


def test_close_all_fails_if_a_channel_remains(channel):
    channel.channels.fails = ChainUnreachableError("the chain is gone")
    code, _, errors = channel("close", "--all")
    assert code == 1
    assert "1 of 1 channels could not be closed" in errors
    assert "the chain is gone" in errors


@pytest.mark.parametrize("words", [(), (CHANNEL, "--all")])
def test_close_requires_either_id_or_all(channel, words):
    code, _, errors = channel("close", *words)
    assert (code, channel.channels.calls) == (2, [])
    assert "either ID or --all" in errors


def test_dispute_prints_transaction(channel):
    code, output, _ = channel("dispute", CHANNEL)
    assert (code, output.splitlines()[0]) == (0, "Transaction  0xee")
    channel.channels.receipt = None
    code, output, _ = channel("dispute", CHANNEL)
    assert (code, output) == (
        0,
        "Nothing to dispute: the on-chain state is not outdated.\n",
    )


def test_withdraw_passes_amounts(channel):
    code, output, _ = channel("withdraw", CHANNEL, "--to-payee", "5", "--json")
    assert code == 0
    assert json.loads(output)["tx"]["block_number"] == 9
    assert channel.channels.calls == [("withdraw", CHANNEL, 0, 5)]


UNKNOWN = "0x" + "9" * 64


@pytest.mark.parametrize(
    ("args", "code", "message"),
    [
        (["show", UNKNOWN], "channel_not_found", f"channel {UNKNOWN} not found"),
        (["close", UNKNOWN], "channel_not_found", f"channel {UNKNOWN} not found"),
        (["show", "mine"], "invalid_query", "channel_id: not a channel id: 'mine'"),
        (["withdraw", CHANNEL], "invalid_query", "at least one must be > 0"),
    ],
)
def test_invalid_request_exits_2(channel, args, code, message):
    exit_code, output, errors = channel(*args, "--json")
    assert exit_code == 2
    assert json.loads(output)["error"]["code"] == code
    assert message in json.loads(output)["error"]["message"]
    assert errors.startswith("error: ")


@pytest.mark.parametrize(
    ("failure", "code", "hint"),
    [
        (ChainUnreachableError("the chain is gone"), 3, ""),
        (InsufficientGasError("no gas"), 1, "'zerostate key show' prints its address"),
    ],
)
def test_failed_close_prints_hint(channel, failure, code, hint):
    channel.channels.fails = failure
    exit_code, output, errors = channel("close", CHANNEL)
    assert (exit_code, output) == (code, "")
    assert f"error: {failure}" in errors
    assert hint in errors


def test_negative_amount_is_usage_error(channel):
    code, _, errors = channel("withdraw", CHANNEL, "--to-payer", "-1")
    assert code == 2
    assert "--to-payer" in errors


def test_missing_node_exits_3(tmp_path, capsys):
    assert main(["channel", "list", "--node", str(tmp_path)]) == 3
    assert f"no node is running in {tmp_path}" in capsys.readouterr().err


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


def render(raw):
    return text(
        details(parse_response(ChannelEntry, raw, "a channel"), now_unix_ns=NOW_NS)
    )


def test_table_has_row_per_channel():
    channels = [
        parse_response(ChannelEntry, raw, "a channel")
        for raw in (OPEN, UNFUNDED, DISPUTED, SETTLED)
    ]

    assert text(table(channels, now_unix_ns=NOW_NS)) == (
        "CHANNEL  PEER       ROLE   PHASE            DEPOSIT  PAID  TIME\n"
        "0xaa     …defghijk  payer  open             1000     7     expires: 2 h left\n"
        "0xbbbb   …defghijk  payer  open (unfunded)  1000     7     -\n"
        "0xaa     …defghijk  payer  disputed         1050     7     window: 1 min left\n"
        "0xaa     …defghijk  payer  settled          1000     7     -"
    )


def test_empty_table_prints_placeholder():
    assert list(table([], now_unix_ns=NOW_NS)) == ["No channels."]


def test_details_of_open_channel():
    assert render(OPEN) == (
        "Channel      0xaa\n"
        "Phase        open\n"
        "Peer         12D3KooWbcdefghijk\n"
        "Our role     payer\n"
        "Deposit      1000\n"
        "Paid         7\n"
        "Withdrawn    0\n"
        "In flight    none\n"
        "Nonce        3\n"
        "Window       1 d\n"
        "Expires      2027-01-15 10:00:00 UTC (2 h left)\n"
        "Transaction  0xcc"
    )


def test_details_of_unfunded_channel_omit_window_and_transaction():
    assert render(UNFUNDED).splitlines() == [
        "Channel    0xbbbb",
        "Phase      open (unfunded)",
        "Peer       12D3KooWbcdefghijk",
        "Our role   payer",
        "Deposit    1000",
        "Paid       7",
        "Withdrawn  0",
        "In flight  none",
        "Nonce      none yet",
    ]


def test_details_show_amount_in_flight():
    lines = render(OPEN | {"in_flight": 5}).splitlines()
    assert "In flight    5 (not signed by the payee)" in lines


def test_restored_channel_is_marked():
    restored = OPEN | {"is_compared": False}
    lines = render(restored).splitlines()
    assert "Phase        open (restored)" in lines
    assert any(line.startswith("Restored     from a backup; ") for line in lines)
    listed = text(
        table([parse_response(ChannelEntry, restored, "a channel")], now_unix_ns=NOW_NS)
    )
    assert "open (restored)" in listed


def test_details_of_disputed_channel_show_deadline():
    lines = render(DISPUTED).splitlines()
    assert "Deadline     2027-01-15 08:01:30 UTC (1 min left)" in lines
    assert "Deposit      1000 (payer), 50 (payee)" in lines
    assert "Withdrawn    0 (payer), 4 (payee)" in lines


def test_elapsed_window_is_marked():
    over = DISPUTED | {"deadline_s": NOW_S - 1}
    assert "(elapsed)" in render(over)
    assert "window: elapsed" in text(
        table([parse_response(ChannelEntry, over, "a channel")], now_unix_ns=NOW_NS)
    )


def test_details_of_settled_channel_show_trace():
    assert render(SETTLED).splitlines()[-5:] == [
        "Settled      cooperatively, for 130907 gas",
        "Settled in   0xdd (block 12)",
        "Settled net  7",
        "Claimed      993",
        "Trace        http://127.0.0.1:16686/trace/abab",
    ]
    assert "Deadline" not in render(SETTLED)


@pytest.mark.parametrize(
    ("changes", "last"),
    [
        ({"trace_url": None}, f"Trace        {'ab' * 16}"),
        ({"trace_url": None, "trace_id": ""}, "Trace        none"),
    ],
)
def test_trace_id_is_shown_without_trace_url(changes, last):
    raw = SETTLED | {"settlement": SETTLED["settlement"] | changes}
    assert render(raw).splitlines()[-1] == last


def test_unilateral_settlement_is_marked():
    raw = SETTLED | {"settlement": SETTLED["settlement"] | {"cooperative": False}}
    assert "unilaterally" in render(raw)


def test_control_characters_are_escaped():
    assert "\\x1b[2J" in render(OPEN | {"peer_id": "\x1b[2J"})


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
def test_malformed_channel_is_rejected(raw):
    with pytest.raises(
        ProcessError, match="invalid response from the node: expected a channel"
    ):
        parse_response(ChannelEntry, raw, "a channel")


def test_unknown_fields_are_ignored():
    assert parse_response(
        ChannelEntry, OPEN | {"mood": "good"}, "a channel"
    ) == parse_response(ChannelEntry, OPEN, "a channel")


def test_transaction_details():
    raw = {"tx_hash": "0xdd", "block_number": 9, "gas_used": 5, "fee_wei": 50}
    assert text(transaction(raw)) == (
        "Transaction  0xdd\nBlock        9\nGas          5, for 50 wei"
    )
    with pytest.raises(ProcessError, match="expected a transaction"):
        list(transaction({"tx_hash": 1}))
