"""Control API methods for channels."""

import json
from dataclasses import dataclass, field, replace

import pytest

from kit.payment.one_channel import CHANNEL, SETTLEMENT, VIEW, OneChannel
from zerostate.errors import (
    ChainUnreachableError,
    ChannelNotFoundError,
    InvalidQueryError,
)
from zerostate.ids import new_channel_id
from zerostate.jobs.control import MAX_LINE_BYTES
from zerostate.node.control.channels import MAX_LISTED_SETTLED, ChannelCommands


@dataclass
class Client:
    """Calls channel methods by name, and records their progress."""

    channels: OneChannel
    ui_url: str | None = "http://page"
    updates: list[tuple[str, str]] = field(default_factory=list)

    async def __call__(self, method, **params):
        def trace_url(trace_id):
            return f"{self.ui_url}/trace/{trace_id}" if self.ui_url else None

        async def progress(stage, text, _data=None):
            self.updates.append((stage, text))

        methods = ChannelCommands(self.channels, trace_url).methods()
        response = await methods[f"channel_{method}"](params, progress)
        return json.loads(json.dumps(response))


@pytest.fixture
def call():
    return Client(OneChannel())


async def test_list_and_show_return_channel(autojump_clock, call):
    (result,) = (await call("list"))["channels"]
    assert result == await call("show", channel_id=CHANNEL)
    assert (result["phase"], result["deposit"], result["paid"]) == ("open", 1000, 7)
    assert result["settlement"] is None


async def test_show_includes_settlement_trace_url(autojump_clock, call):
    call.channels.now = replace(VIEW, phase="settled", settlement=SETTLEMENT)
    result = await call("show", channel_id=CHANNEL)
    assert result["settlement"]["tx_hash"] == "0xdd"
    assert result["settlement"]["trace_url"] == f"http://page/trace/{'ab' * 16}"
    call.ui_url = None
    result = await call("show", channel_id=CHANNEL)
    assert result["settlement"]["trace_url"] is None
    call.ui_url = "http://page"
    untraced = replace(SETTLEMENT, trace_id="")
    call.channels.now = replace(call.channels.now, settlement=untraced)
    result = await call("show", channel_id=CHANNEL)
    assert result["settlement"]["trace_url"] is None


async def test_close_reports_steps_and_returns_settlement(autojump_clock, call):
    result = await call("close", channel_id=CHANNEL)
    assert call.channels.calls == [("close", CHANNEL, False, False)]
    assert call.updates == [
        ("channel.phase", "the channel is closing"),
        ("channel.transaction", "transaction 0xdd"),
        ("channel.phase", "the channel is settled"),
    ]
    assert (result["phase"], result["settlement"]["claimed"]) == ("settled", 993)


async def test_instant_close_still_reports_steps(autojump_clock, call):
    call.channels.step_s = 0
    await call("close", channel_id=CHANNEL)
    assert call.updates[-2:] == [
        ("channel.phase", "the channel is settled"),
        ("channel.transaction", "transaction 0xdd"),
    ]


async def test_close_forwards_force_and_wait(autojump_clock, call):
    await call("close", channel_id=CHANNEL, force=True, wait=True)
    assert call.channels.calls == [("close", CHANNEL, True, True)]


async def test_close_propagates_failure(autojump_clock, call):
    call.channels.fails = ChainUnreachableError("the chain is gone")
    with pytest.raises(ChainUnreachableError, match="the chain is gone"):
        await call("close", channel_id=CHANNEL)


async def test_dispute_returns_transaction_or_none(autojump_clock, call):
    result = await call("dispute", channel_id=CHANNEL)
    assert result == {
        "tx": {"tx_hash": "0xee", "block_number": 9, "gas_used": 100, "fee_wei": 700}
    }
    call.channels.receipt = None
    assert await call("dispute", channel_id=CHANNEL) == {"tx": None}


async def test_withdraw_returns_transaction(autojump_clock, call):
    result = await call("withdraw", channel_id=CHANNEL, to_payee=5)
    assert result["tx"]["tx_hash"] == "0xee"
    assert call.channels.calls == [("withdraw", CHANNEL, 0, 5)]


@pytest.mark.parametrize(
    ("method", "params", "message"),
    [
        ("show", {}, "channel_id: must be a non-empty string"),
        ("show", {"channel_id": "mine"}, "channel_id: not a channel id"),
        (
            "close",
            {"channel_id": CHANNEL, "force": 1},
            "force: must be true or false, got 1",
        ),
        (
            "close",
            {"channel_id": CHANNEL, "wait": "no"},
            "wait: must be true or false, got 'no'",
        ),
        ("dispute", {}, "channel_id: must be a non-empty string"),
        ("withdraw", {"channel_id": CHANNEL}, "at least one must be > 0"),
        (
            "withdraw",
            {"channel_id": CHANNEL, "to_payee": -1},
            "to_payee: must be .*, got -1",
        ),
        (
            "withdraw",
            {"channel_id": CHANNEL, "to_payer": 1.5},
            "to_payer: must be .*, got 1.5",
        ),
        (
            "withdraw",
            {"channel_id": CHANNEL, "to_payer": 1 << 63},
            "must be an integer",
        ),
        ("withdraw", {"to_payer": 1}, "channel_id: must be a non-empty string"),
    ],
)
async def test_invalid_params_are_rejected_without_side_effects(
    autojump_clock, call, method, params, message
):
    with pytest.raises(InvalidQueryError, match=message):
        await call(method, **params)
    assert call.channels.calls == []


@pytest.mark.parametrize("method", ["show", "close"])
async def test_unknown_channel_error_includes_id(autojump_clock, call, method):
    unknown = new_channel_id()
    with pytest.raises(ChannelNotFoundError, match=unknown):
        await call(method, channel_id=unknown)


async def test_list_omits_the_oldest_settled_channels(call):
    settled = replace(VIEW, phase="settled", settlement=SETTLEMENT)
    later = [replace(settled, channel_id=new_channel_id()) for _ in range(3000)]

    async def latest_views(max_settled):
        return (VIEW, *later[-max_settled:]), len(later) - max_settled

    call.channels.latest_views = latest_views
    result = await call("list")
    assert [each["channel_id"] for each in result["channels"]] == [
        view.channel_id for view in (VIEW, *later[-MAX_LISTED_SETTLED:])
    ]
    assert result["omitted"] == len(later) - MAX_LISTED_SETTLED
    assert len(json.dumps(result)) < MAX_LINE_BYTES
