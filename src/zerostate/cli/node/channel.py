"""``zerostate channel``: manage the payment channels of a running node."""

import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Annotated, Final

import typer
from msgspec import Struct

from zerostate.cli.node.balance import balance_lines
from zerostate.cli.node.client import NodeOption, call_node, show_from_node
from zerostate.cli.options import Json, Verbose
from zerostate.cli.output import Response, print_notes, print_response
from zerostate.cli.parameters import argument, option
from zerostate.cli.progress import Progress
from zerostate.cli.responses import parse_response
from zerostate.cli.text import columns, format_age
from zerostate.errors import PaymentError
from zerostate.jobs.node_lookup import RESPONSE_TIMEOUT_S
from zerostate.units import NS_PER_S

CHAIN_TIMEOUT_S: Final = 1800.0
"""Timeout for on-chain operations, excluding the dispute window.

It allows for three transactions of ten minutes each
(`zerostate.payment.chain.ChainConfig.confirm_timeout_s`).
"""

BALANCE_TIMEOUT_S: Final = 60.0
"""Timeout for reading the account, which lets the node report a silent chain first."""

channel_app = typer.Typer(help="Manage the payment channels of a running node.")

_ID_HELP: Final = "Channel id: 0x and 64 hex digits."

ChannelId = Annotated[str, argument("ID", _ID_HELP)]

_PEER_TAIL_CHARS: Final = 8
"""Peer ids share a common prefix, so tables show their suffix."""


@channel_app.command("list")
def list_channels(
    *,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """List a node's channels, oldest first."""
    return show_from_node(node, "channel_list", {}, _list_lines, as_json=as_json)


@channel_app.command("balance")
def show_balance(
    *,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Show the account's balance, the locked deposits, and the amounts per peer.

    Amounts are in the currency's smallest unit, and include settled channels.
    """
    return show_from_node(
        node,
        "channel_balance",
        {},
        balance_lines,
        as_json=as_json,
        timeout_s=BALANCE_TIMEOUT_S,
    )


@channel_app.command("show")
def show_channel(
    channel_id: ChannelId,
    *,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Show a channel's balances, state and settlement."""
    params = {"channel_id": channel_id}
    return show_from_node(node, "channel_show", params, _show_lines, as_json=as_json)


@channel_app.command("close")
def close_channel(
    channel_id: Annotated[str | None, argument("ID", _ID_HELP)] = None,
    *,
    close_all: Annotated[
        bool, option("--all", "Close all of the node's channels.")
    ] = False,
    force: Annotated[
        bool, option("--force", "Close without the counterparty's signature.")
    ] = False,
    wait: Annotated[
        bool,
        option(
            "--wait",
            "If the counterparty does not sign, wait for the dispute window to end.",
        ),
    ] = False,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Close a channel, or all of them, and wait for the settlement.

    If the counterparty does not sign, the node settles the channel automatically after
    the dispute window. Ctrl-C stops only this command.
    """
    if close_all == (channel_id is not None):
        raise typer.BadParameter("specify either ID or --all")
    if channel_id is None:
        closing = _close_all(node, force=force, wait=wait)
        return print_response(closing, _close_all_lines, as_json=as_json)
    closing = _close(node, channel_id, force=force, wait=wait)
    return print_response(closing, _close_lines, as_json=as_json)


@channel_app.command("dispute")
def dispute_channel(
    channel_id: ChannelId,
    *,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Dispute a close that used an outdated state.

    A running node does this automatically when it detects such a close.
    """
    return show_from_node(
        node,
        "channel_dispute",
        {"channel_id": channel_id},
        _dispute_lines,
        as_json=as_json,
        timeout_s=CHAIN_TIMEOUT_S,
    )


@channel_app.command("withdraw")
def withdraw_from_channel(
    channel_id: ChannelId,
    *,
    to_payer: Annotated[
        int, option("AMOUNT", "Amount to pay out to the payer.", min=0)
    ] = 0,
    to_payee: Annotated[
        int, option("AMOUNT", "Amount to pay out to the payee.", min=0)
    ] = 0,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Withdraw funds from a channel without closing it.

    Amounts are in the currency's smallest unit. Both parties must sign.
    """
    return show_from_node(
        node,
        "channel_withdraw",
        {"channel_id": channel_id, "to_payer": to_payer, "to_payee": to_payee},
        _transaction_lines,
        as_json=as_json,
        timeout_s=CHAIN_TIMEOUT_S,
    )


class SettlementEntry(Struct, frozen=True):
    tx_hash: str
    block_number: int
    gas_used: int
    cooperative: bool
    net: int
    claimed: int
    trace_id: str
    trace_url: str | None


class ChannelEntry(Struct, frozen=True):
    """A channel in a node's response (`zerostate.payment.model.ChannelView`)."""

    channel_id: str
    peer_id: str
    role: str
    phase: str
    funded: bool
    deposit: int
    deposit_payee: int
    paid: int
    withdrawn_payer: int
    withdrawn_payee: int
    nonce: int
    window_s: int
    expires_unix_s: int
    deadline_s: int
    tx_hash: str
    settlement: SettlementEntry | None
    in_flight: int
    is_compared: bool

    @property
    def is_settled(self) -> bool:
        return self.settlement is not None or self.phase == "settled"


class TransactionEntry(Struct, frozen=True):
    """A mined transaction."""

    tx_hash: str
    block_number: int
    gas_used: int
    fee_wei: int


class _Channels(Struct, frozen=True):
    channels: tuple[ChannelEntry, ...]


class _Errors(Struct, frozen=True):
    errors: dict[str, str]


def table(channels: Sequence[ChannelEntry], *, now_unix_ns: int) -> Iterator[str]:
    if not channels:
        yield "No channels."
        return
    rows: list[Sequence[str]] = [
        ("CHANNEL", "PEER", "ROLE", "PHASE", "DEPOSIT", "PAID", "TIME")
    ]
    rows += [
        (
            channel.channel_id,
            f"…{channel.peer_id[-_PEER_TAIL_CHARS:]}",
            channel.role,
            _phase(channel),
            str(channel.deposit + channel.deposit_payee),
            str(channel.paid),
            _time(channel, now_unix_ns),
        )
        for channel in channels
    ]
    yield from columns(rows)


def details(channel: ChannelEntry, *, now_unix_ns: int) -> Iterator[str]:
    fields = {
        "Channel": channel.channel_id,
        "Phase": _phase(channel),
        "Peer": channel.peer_id,
        "Our role": channel.role,
        "Deposit": _format_amounts(channel.deposit, channel.deposit_payee),
        "Paid": str(channel.paid),
        "Withdrawn": _format_amounts(channel.withdrawn_payer, channel.withdrawn_payee),
        "In flight": _in_flight(channel),
        "Nonce": str(channel.nonce) if channel.nonce >= 0 else "none yet",
    }
    if not channel.is_compared:
        fields["Restored"] = (
            "from a backup; signing is suspended until the counterparty reconnects"
            " and sends its latest state"
        )
    if channel.funded or channel.window_s:
        fields["Window"] = format_age(channel.window_s)
        fields["Expires"] = _format_deadline(channel.expires_unix_s, now_unix_ns)
    if channel.deadline_s and not channel.is_settled:
        fields["Deadline"] = _format_deadline(channel.deadline_s, now_unix_ns)
    if channel.tx_hash:
        fields["Transaction"] = channel.tx_hash
    fields |= _settlement(channel.settlement)
    yield from columns(fields.items())


def transaction(raw: object) -> Iterator[str]:
    """Yield the detail view of a transaction; raise `ProcessError` if `raw` is malformed."""
    tx = parse_response(TransactionEntry, raw, "a transaction")
    fields = {
        "Transaction": tx.tx_hash,
        "Block": str(tx.block_number),
        "Gas": f"{tx.gas_used}, for {tx.fee_wei} wei",
    }
    yield from columns(fields.items())


async def _close(
    node: Path | None, channel_id: str, *, force: bool, wait: bool
) -> Response:
    params = {"channel_id": channel_id}
    channel = await call_node(
        node, "channel_show", params, timeout_s=RESPONSE_TIMEOUT_S
    )
    window_s = _channel(channel).window_s if wait else 0
    progress = Progress()
    with progress.shown():
        progress.doing(f"closing {channel_id}")
        return await call_node(
            node,
            "channel_close",
            {**params, "force": force, "wait": wait},
            timeout_s=CHAIN_TIMEOUT_S + window_s,
            on_progress=lambda _stage, text, _data: progress.step(text),
        )


async def _close_all(node: Path | None, *, force: bool, wait: bool) -> Response:
    listed = await call_node(node, "channel_list", {}, timeout_s=RESPONSE_TIMEOUT_S)
    pending = [each for each in _channels(listed) if not each.is_settled]
    window_s = max((each.window_s for each in pending if wait), default=0)
    progress = Progress()
    with progress.shown():
        progress.doing("closing all channels")
        response = await call_node(
            node,
            "channel_close_all",
            {"force": force, "wait": wait},
            timeout_s=CHAIN_TIMEOUT_S * max(1, len(pending)) + window_s,
        )
    if errors := parse_response(_Errors, response, "a list of errors").errors:
        channel_id, reason = next(iter(errors.items()))
        raise PaymentError(
            f"{len(errors)} of {len(_channels(response))} channels could not be closed;"
            f" {channel_id}: {reason}"
        ).with_hint("the others are closed; run the command again to retry")
    return response


def _channels(response: Response) -> tuple[ChannelEntry, ...]:
    return parse_response(_Channels, response, "a list of channels").channels


def _channel(response: Response) -> ChannelEntry:
    return parse_response(ChannelEntry, response, "a channel")


def _list_lines(response: Response) -> Iterable[str]:
    if omitted := response.get("omitted"):
        print_notes([f"older settled channels are not listed: {omitted}"])
    return table(_channels(response), now_unix_ns=time.time_ns())


def _show_lines(response: Response) -> Iterable[str]:
    return details(_channel(response), now_unix_ns=time.time_ns())


def _close_lines(response: Response) -> Iterable[str]:
    channel = _channel(response)
    if not channel.is_settled:
        pending = "the node will settle it after the dispute window, if it is running"
        print_notes([f"not settled yet: {pending}"])
    return details(channel, now_unix_ns=time.time_ns())


def _close_all_lines(response: Response) -> Iterable[str]:
    channels = _channels(response)
    if not channels:
        return ["No open channels."]
    if waiting := sum(each.phase == "disputed" for each in channels):
        pending = "the node will settle them after the dispute window, if it is running"
        print_notes([f"{waiting} of {len(channels)} not settled yet: {pending}"])
    return table(channels, now_unix_ns=time.time_ns())


def _dispute_lines(response: Response) -> Iterable[str]:
    if response.get("tx") is None:
        return ["Nothing to dispute: the on-chain state is not outdated."]
    return _transaction_lines(response)


def _transaction_lines(response: Response) -> Iterable[str]:
    return transaction(response.get("tx"))


def _settlement(settlement: SettlementEntry | None) -> dict[str, str]:
    if settlement is None:
        return {}
    mode = "cooperatively" if settlement.cooperative else "unilaterally"
    return {
        "Settled": f"{mode}, for {settlement.gas_used} gas",
        "Settled in": f"{settlement.tx_hash} (block {settlement.block_number})",
        "Settled net": str(settlement.net),
        "Claimed": str(settlement.claimed),
        "Trace": settlement.trace_url or settlement.trace_id or "none",
    }


def _in_flight(channel: ChannelEntry) -> str:
    if not channel.in_flight:
        return "none"
    return f"{channel.in_flight} (not signed by the payee)"


def _phase(channel: ChannelEntry) -> str:
    if not channel.is_compared:
        return f"{channel.phase} (restored)"
    is_unfunded = not channel.funded and not channel.window_s
    return f"{channel.phase} (unfunded)" if is_unfunded else channel.phase


def _format_amounts(payer: int, payee: int) -> str:
    return f"{payer} (payer), {payee} (payee)" if payee else str(payer)


def _time(channel: ChannelEntry, now_unix_ns: int) -> str:
    if channel.is_settled or not channel.expires_unix_s:
        return "-"
    end_s = channel.deadline_s or channel.expires_unix_s
    left_s = end_s - now_unix_ns / NS_PER_S
    label = "window" if channel.deadline_s else "expires"
    return f"{label}: {format_age(left_s)} left" if left_s > 0 else f"{label}: elapsed"


def _format_deadline(unix_s: int, now_unix_ns: int) -> str:
    left_s = unix_s - now_unix_ns / NS_PER_S
    at = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(unix_s))
    return f"{at} ({format_age(left_s)} left)" if left_s > 0 else f"{at} (elapsed)"
