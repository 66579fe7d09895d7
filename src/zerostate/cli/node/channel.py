"""``zerostate channel``: the payment channels of a running node."""

import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Annotated, Final, NamedTuple

import typer

from zerostate.cli.node.client import (
    ANSWER_S,
    NodeOption,
    ask_node,
    parsed,
    show_from_node,
)
from zerostate.cli.options import Json, Verbose
from zerostate.cli.output import Answer, print_notes, show_answer
from zerostate.cli.progress import Progress
from zerostate.cli.text import columns, span_of
from zerostate.units import NS_PER_S

CHAIN_S: Final = 1800.0
"""Longest wait for a channel's end, its window apart, in seconds: three transactions of
up to ten minutes each (`zerostate.payment.chain.ChainConfig.confirm_timeout_s`)."""

channel_app = typer.Typer(help="List and close the payment channels of a running node.")

ChannelId = Annotated[
    str, typer.Argument(metavar="ID", help="Channel id: 0x and 64 hex digits.")
]

_PEER_TAIL_CHARS: Final = 8
"""Peer ids differ at the end; their beginning is the same for all."""


@channel_app.command("list")
def list_channels(
    *,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """List a node's channels, oldest first."""
    return show_from_node(node, "channel_list", {}, _listed, as_json=as_json)


@channel_app.command("show")
def show_channel(
    channel_id: ChannelId,
    *,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Show a channel's funds, its state, and its settlement's trace."""
    params = {"channel_id": channel_id}
    return show_from_node(node, "channel_show", params, _shown, as_json=as_json)


@channel_app.command("close")
def close_channel(
    channel_id: ChannelId,
    *,
    force: Annotated[
        bool,
        typer.Option(
            "--force", help="Close without the signature of the counterparty."
        ),
    ] = False,
    wait: Annotated[
        bool,
        typer.Option(
            "--wait",
            help="If the counterparty does not sign, wait until the dispute window is over.",
        ),
    ] = False,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Close a channel and wait until it is settled.

    If the counterparty does not sign, settlement has to wait for the channel's dispute
    window. The node settles it then by itself; Ctrl-C ends this command only.
    """
    closing = _close(node, channel_id, force=force, wait=wait)
    return show_answer(closing, _closed, as_json=as_json)


@channel_app.command("dispute")
def dispute_channel(
    channel_id: ChannelId,
    *,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Dispute a close that used an outdated state.

    A running node does this by itself as soon as it sees such a close.
    """
    return show_from_node(
        node,
        "channel_dispute",
        {"channel_id": channel_id},
        _disputed,
        as_json=as_json,
        timeout_s=CHAIN_S,
    )


@channel_app.command("withdraw")
def withdraw_from_channel(
    channel_id: ChannelId,
    *,
    to_payer: Annotated[
        int, typer.Option(metavar="AMOUNT", min=0, help="Paid out to the payer.")
    ] = 0,
    to_payee: Annotated[
        int, typer.Option(metavar="AMOUNT", min=0, help="Paid out to the payee.")
    ] = 0,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Pay out part of a channel's funds and keep it open.

    Amounts are in the smallest unit of the currency. Both parties have to sign.
    """
    return show_from_node(
        node,
        "channel_withdraw",
        {"channel_id": channel_id, "to_payer": to_payer, "to_payee": to_payee},
        _transaction,
        as_json=as_json,
        timeout_s=CHAIN_S,
    )


class SettlementEntry(NamedTuple):
    """How a channel ended."""

    tx_hash: str
    block_number: int
    gas_used: int
    cooperative: bool
    net: int
    claimed: int
    trace_id: str
    trace_url: str | None


class ChannelEntry(NamedTuple):
    """One channel, as its node knows it (`zerostate.payment.model.ChannelView`)."""

    channel_id: str
    peer_id: str
    role: str
    phase: str
    funded: bool
    deposit: int
    """The payer's."""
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
    def is_over(self) -> bool:
        """Whether nothing can happen to it any more."""
        return self.settlement is not None or self.phase == "settled"


class TransactionEntry(NamedTuple):
    """A transaction that is on the chain."""

    tx_hash: str
    block_number: int
    gas_used: int
    fee_wei: int


class _Channels(NamedTuple):
    channels: tuple[ChannelEntry, ...]


def table(channels: Sequence[ChannelEntry], *, now_unix_ns: int) -> Iterator[str]:
    """Yield one line a channel, under a heading; a line that says so without any."""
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
    """Yield all that is known of one channel."""
    facts = {
        "Channel": channel.channel_id,
        "Phase": _phase(channel),
        "Peer": channel.peer_id,
        "Our role": channel.role,
        "Deposit": _pair(channel.deposit, channel.deposit_payee),
        "Paid": str(channel.paid),
        "Withdrawn": _pair(channel.withdrawn_payer, channel.withdrawn_payee),
        "In flight": _in_flight(channel),
        "Nonce": str(channel.nonce) if channel.nonce >= 0 else "none yet",
    }
    if not channel.is_compared:
        facts["Restored"] = (
            "from a backup; nothing is signed before the counterparty has sent its"
            " newest state, which it is asked for when it connects"
        )
    if channel.funded or channel.window_s:
        facts["Window"] = span_of(channel.window_s)
        facts["Expires"] = _moment(channel.expires_unix_s, now_unix_ns)
    if channel.deadline_s and not channel.is_over:
        facts["Deadline"] = _moment(channel.deadline_s, now_unix_ns)
    if channel.tx_hash:
        facts["Transaction"] = channel.tx_hash
    facts |= _settlement(channel.settlement)
    yield from columns(facts.items())


def transaction(raw: object) -> Iterator[str]:
    """Yield what became of a transaction.

    Raises:
        ProcessError: It is no transaction.
    """
    sent = parsed(TransactionEntry, raw, "a transaction")
    facts = {
        "Transaction": sent.tx_hash,
        "Block": str(sent.block_number),
        "Gas": f"{sent.gas_used}, for {sent.fee_wei} wei",
    }
    yield from columns(facts.items())


async def _close(
    node: Path | None, channel_id: str, *, force: bool, wait: bool
) -> Answer:
    params = {"channel_id": channel_id}
    shown = await ask_node(node, "channel_show", params, timeout_s=ANSWER_S)
    window_s = _channel(shown).window_s if wait else 0
    progress = Progress()
    with progress.shown():
        progress.doing(f"closing {channel_id}")
        return await ask_node(
            node,
            "channel_close",
            {**params, "force": force, "wait": wait},
            timeout_s=CHAIN_S + window_s,
            on_progress=lambda _stage, text, _data: progress.step(text),
        )


def _channel(answer: Answer) -> ChannelEntry:
    return parsed(ChannelEntry, answer, "a channel")


def _listed(answer: Answer) -> Iterable[str]:
    found = parsed(_Channels, answer, "a list of channels").channels
    return table(found, now_unix_ns=time.time_ns())


def _shown(answer: Answer) -> Iterable[str]:
    return details(_channel(answer), now_unix_ns=time.time_ns())


def _closed(answer: Answer) -> Iterable[str]:
    channel = _channel(answer)
    if not channel.is_over:
        pending = "its window has to pass first; the node settles it then, if it runs"
        print_notes([f"not settled yet: {pending}"])
    return details(channel, now_unix_ns=time.time_ns())


def _disputed(answer: Answer) -> Iterable[str]:
    if answer.get("tx") is None:
        return ["Nothing to answer: the chain knows no older state than this node."]
    return _transaction(answer)


def _transaction(answer: Answer) -> Iterable[str]:
    return transaction(answer.get("tx"))


def _settlement(settlement: SettlementEntry | None) -> dict[str, str]:
    if settlement is None:
        return {}
    how = "by both" if settlement.cooperative else "by one party, after the window"
    return {
        "Settled": f"{how}, for {settlement.gas_used} gas",
        "Settled in": f"{settlement.tx_hash} (block {settlement.block_number})",
        "Settled net": str(settlement.net),
        "Claimed": str(settlement.claimed),
        "Trace": settlement.trace_url or settlement.trace_id or "none",
    }


def _in_flight(channel: ChannelEntry) -> str:
    if not channel.in_flight:
        return "nothing"
    return f"{channel.in_flight}, which the payee has not signed"


def _phase(channel: ChannelEntry) -> str:
    if not channel.is_compared:
        return f"{channel.phase} (restored)"
    is_unfunded = not channel.funded and not channel.window_s
    return f"{channel.phase} (unfunded)" if is_unfunded else channel.phase


def _pair(payer: int, payee: int) -> str:
    return f"{payer} of the payer, {payee} of the payee" if payee else str(payer)


def _time(channel: ChannelEntry, now_unix_ns: int) -> str:
    if channel.is_over or not channel.expires_unix_s:
        return "-"
    end_s = channel.deadline_s or channel.expires_unix_s
    left_s = end_s - now_unix_ns / NS_PER_S
    what = "window" if channel.deadline_s else "expires"
    return f"{what}: {span_of(left_s)} left" if left_s > 0 else f"{what}: over"


def _moment(unix_s: int, now_unix_ns: int) -> str:
    left_s = unix_s - now_unix_ns / NS_PER_S
    at = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(unix_s))
    return f"{at} ({span_of(left_s)} left)" if left_s > 0 else f"{at} (over)"
