"""``zerostate trace verify``: what spans claim, against what was signed and paid."""

import asyncio
import tempfile
from collections.abc import AsyncIterator, Iterator, Mapping
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from zerostate.cli.failures import (
    EXIT_CONFLICTING,
    EXIT_CONTRADICTED,
    EXIT_FORGED,
    EXIT_OK,
    EXIT_UNDECIDED,
    EXIT_UNPAID,
    one_line,
)
from zerostate.cli.query import QueryClient, open_query, trace_prefix
from zerostate.errors import (
    ChainUnreachableError,
    InvalidQueryError,
    TraceNotFoundError,
)
from zerostate.evidence.channel import ChannelStateEvidence, ChannelTerms
from zerostate.evidence.ethereum import ZERO_ADDRESS, EthKey
from zerostate.ids import ChannelId
from zerostate.semconv import spans
from zerostate.verification.related_traces import StoredStory, judge_story
from zerostate.verification.rows import Row
from zerostate.verification.settlement import ChainAnswer, Settlement
from zerostate.verification.traces import Trace
from zerostate.verification.verdict import TraceVerdict, Verdict

if TYPE_CHECKING:
    from zerostate.payment.chain import Chain, TxHash, TxReceipt

# Nothing heavy is imported above: web3 takes seconds, and only commands that ask a chain wait.
# ruff: noqa: PLC0415

MAX_SETTLEMENTS: Final = 8
"""Settlement traces that are read: payer and payee record one each."""

MAX_VALUE_CHARS: Final = 24
"""Longest value in the table; a longer one loses its middle. Where values differ, the
reasons below the table have them whole."""

EXIT_OF: Final[Mapping[Verdict, int]] = {
    "verified": EXIT_OK,
    "differs": EXIT_CONTRADICTED,
    "no evidence": EXIT_UNDECIDED,
    "unpaid": EXIT_UNPAID,
    "forged": EXIT_FORGED,
    "conflicting": EXIT_CONFLICTING,
}
"""Exit code of each verdict."""

_MEANS: Final[Mapping[Verdict, str]] = {
    "verified": "verified: signed as claimed, and paid as signed",
    "differs": "not as it claims",
    "no evidence": "without evidence: nobody signed for what it claims",
    "unpaid": "signed as claimed, but not paid as far as it proves",
    "forged": "forged: what stands in it as evidence is none",
    "conflicting": "in conflict with itself: the same was signed in two ways",
}
_HEADS: Final = ("", "spans claim", "receipt signs", "channel paid", "chain settled")

MAX_PAGES: Final = 64
"""Pages of the contract's events that are looked through for the transaction that
settled a channel. A page is 1,000 blocks at most, so a young chain is read whole; on an
old one the channel itself still shows that, and how, it was settled."""


@dataclass(frozen=True, slots=True)
class VerifiedTrace:
    """A verdict and the ways to show it."""

    found: TraceVerdict
    chain: str | None = None
    """The chain that was to be asked."""

    @property
    def exit_code(self) -> int:
        """What the process ends with."""
        return EXIT_OF[self.found.verdict]

    def as_json(self) -> dict[str, object]:
        """Return the object that ``--json`` prints."""
        found = self.found
        settlement = found.settlement
        return {
            "trace_id": found.trace_id,
            "verdict": found.verdict,
            "reasons": list(found.reasons),
            "rows": [asdict(row) for row in found.rows],
            "receipt": found.receipt and asdict(found.receipt.receipt),
            "payment": _payment_json(found),
            "settlement": settlement and asdict(settlement),
        }

    def lines(self) -> Iterator[tuple[str, bool]]:
        """Yield what people read, each line with whether it speaks against the trace."""
        found = self.found
        yield f"Trace {found.trace_id}", False
        yield from _table(found.rows)
        verdict = _MEANS[found.verdict]
        if found.verdict == "verified" and found.payment is None:
            verdict = "verified: signed as claimed, with nothing to pay"
        yield "", False
        yield f"The trace is {verdict}.", found.verdict != "verified"
        for reason in found.reasons:
            yield f"  {one_line(reason)}", True
        settlement = found.settlement
        if self.chain is not None and found.payment is None:
            yield "No chain was asked: no signed state says about which channel.", False
        elif settlement and settlement.trace_ids and settlement.answer is None:
            yield (
                "What it claims of the chain was not asked there (--chain URL).",
                False,
            )
        elif settlement and settlement.answer and found.payment:
            for line in _unsettled(settlement.answer, found.payment.channel_id):
                yield line, False


def verify_trace(trace_id: str, *, url: str, chain: str | None = None) -> VerifiedTrace:
    """Verify a stored trace by the evidence that it carries.

    Every signature and binding is verified here; what a span says of them is a claim.

    Args:
        trace_id: Its id, or as many of its first digits as identify it.
        url: Page of the stack, with ``?token=`` where it needs one.
        chain: JSON-RPC endpoint of the chain that is asked about the channel; None asks
            none. A trace without a signed state is judged without it.

    Raises:
        InvalidQueryError: `trace_id` is no trace id, or several begin so, or its
            channel is not on that chain.
        ConfigError: `url` or `chain` is no URL.
        TraceNotFoundError: The stack has no such trace.
        QueryError: No stack answers at `url`, or the trace is too large.
        ChainError: The chain does not answer, or has no contract of ours.
    """
    prefix = trace_prefix(trace_id)
    story = asyncio.run(_read(prefix, url))
    return VerifiedTrace(verify_story(story, chain=chain), chain)


def verify_story(story: StoredStory, *, chain: str | None = None) -> TraceVerdict:
    """Return the verdict on a trace that was read; see `verify_trace`."""
    return judge_story(story, None if chain is None else partial(_asked, chain))


async def read_story(query: QueryClient, trace_id: str) -> StoredStory:
    """Return a trace and the settlements that it is linked with.

    Args:
        query: The stack.
        trace_id: As for `verify_trace`.

    Raises:
        TraceNotFoundError: The stack has no such trace.
        QueryError: The stack does not answer.
    """
    trace = await query.trace(trace_id)
    found = [one async for one in _settlements(query, trace.trace_id)]
    return StoredStory(trace, tuple(found))


def ask_chain(url: str, terms: ChannelTerms, tx_hashes: tuple[str, ...]) -> ChainAnswer:
    """Return what the chain of `url` says of the channel, at its newest block.

    Nothing is sent but questions: the account that asks is made for it and has nothing.

    Args:
        url: JSON-RPC endpoint of a node of the channel's chain.
        terms: The channel's, as both parties signed them.
        tx_hashes: What is claimed to have settled it.

    Raises:
        ConfigError: `url` is no http or https address.
        InvalidQueryError: The channel is on no chain, or on another one.
        ChainError: The node does not answer, or there is no contract of ours.
    """
    import trio

    if terms.contract == ZERO_ADDRESS:
        raise InvalidQueryError("--chain: this channel is unfunded; no chain knows it")

    async def ask() -> ChainAnswer:
        from zerostate.payment.chain import ChainConfig
        from zerostate.payment.chain.account import open_chain

        with tempfile.TemporaryDirectory(prefix="zerostate-verify-") as folder:
            config = ChainConfig(data_dir=Path(folder), url=url, confirmations=1)
            async with open_chain(config, EthKey.generate()) as chain:
                if chain.chain_id != terms.chain_id:
                    raise InvalidQueryError(
                        f"--chain: the node is on chain {chain.chain_id}; the channel "
                        f"is on {terms.chain_id}"
                    )
                await chain.use_contract(terms.contract)
                return await _answer(chain, terms.channel_id, tx_hashes)

    try:
        return trio.run(ask)
    except ChainUnreachableError as exc:
        raise ChainUnreachableError(f"--chain: {exc}") from exc


async def _settlements(query: QueryClient, trace_id: str) -> AsyncIterator[Trace]:
    count = 0
    for linked in await query.linked_traces(trace_id):
        if linked.root == spans.PAYMENT_CHANNEL_SETTLE.name and count < MAX_SETTLEMENTS:
            try:
                yield await query.trace(linked.trace_id)
                count += 1
            except TraceNotFoundError:
                # Retention may take it between the two questions.
                continue


async def _read(trace_id: str, url: str) -> StoredStory:
    async with open_query(url) as query:
        return await read_story(query, trace_id)


def _asked(
    url: str, payment: ChannelStateEvidence, settlement: Settlement
) -> Settlement:
    answer = ask_chain(url, payment.terms, settlement.tx_hashes)
    return replace(settlement, answer=answer)


def _unsettled(answer: ChainAnswer, channel_id: ChannelId) -> Iterator[str]:
    """Yield what the chain says of a channel that has not paid out yet."""
    if answer.status == "open":
        yield (
            f"The channel is still open on the chain, with a deposit of {answer.deposit}."
        )
        yield f"It pays out when it is settled: zerostate channel close {channel_id}"
    elif answer.status == "closing":
        yield "The channel is closing on the chain, and pays out after its dispute window."


def _payment_json(found: TraceVerdict) -> dict[str, object] | None:
    if found.payment is None:
        return None
    terms, update = found.payment.terms, found.payment.update
    return {
        "channel_id": found.payment.channel_id,
        "nonce": update.nonce,
        "net": update.net,
        "task_id": update.task_id,
        "receipt_sha256": update.receipt_sha256,
        "amount": update.amount,
        "payer": terms.payer,
        "payee": terms.payee,
        "chain_id": terms.chain_id,
        "contract": terms.contract,
    }


def _table(rows: tuple[Row, ...]) -> Iterator[tuple[str, bool]]:
    shown = [_HEADS, *(_cells(row) for row in rows)]
    # A column in which nobody says anything is left out.
    columns = [
        index for index in range(len(_HEADS)) if any(line[index] for line in shown[1:])
    ]
    widths = {index: max(len(line[index]) for line in shown) for index in columns}
    verdicts = ["", *(row.verdict for row in rows)]
    for line, verdict in zip(shown, verdicts, strict=True):
        cells = [line[index].ljust(widths[index]) for index in columns]
        yield "  ".join(["", *cells, verdict]).rstrip(), verdict == "differs"


def _cells(row: Row) -> tuple[str, ...]:
    claimed = _short(row.claimed[0]) if row.claimed else ""
    if len(row.claimed) > 1:
        claimed += f" (+{len(row.claimed) - 1})"
    others = (row.signed, row.paid, row.settled)
    return (row.name, claimed, *(_short(each or "") for each in others))


def _short(value: str) -> str:
    text = one_line(value)
    if len(text) <= MAX_VALUE_CHARS:
        return text
    half = (MAX_VALUE_CHARS - 1) // 2
    return f"{text[:half]}…{text[-half:]}"


async def _answer(
    chain: "Chain", channel_id: ChannelId, tx_hashes: tuple[str, ...]
) -> ChainAnswer:
    channel = await chain.channel(channel_id)
    receipt = await _receipt(chain, tx_hashes)
    return ChainAnswer(
        status=channel.status.name.lower(),
        payer=channel.payer,
        payee=channel.payee,
        deposit=channel.deposit_payer,
        nonce=channel.nonce,
        net=channel.net,
        has_transaction=None
        if not tx_hashes
        else receipt is not None and receipt.succeeded,
        block_number=None if receipt is None else receipt.block.number,
        settling_tx=await _settling_transaction(chain, channel_id),
    )


async def _receipt(chain: "Chain", tx_hashes: tuple[str, ...]) -> "TxReceipt | None":
    from zerostate.payment.chain import TxHash

    # Of more than one the verdict is clear already, whatever the chain says.
    return await chain.receipt(TxHash(tx_hashes[0])) if len(tx_hashes) == 1 else None


async def _settling_transaction(
    chain: "Chain", channel_id: ChannelId
) -> "TxHash | None":
    from zerostate.payment.chain import Settled

    since = None
    for _page in range(MAX_PAGES):
        page = await chain.events(since)
        for event in page.events:
            if isinstance(event.fact, Settled) and event.fact.channel_id == channel_id:
                return event.tx_hash
        if page.until == since:
            return None
        since = page.until
    return None
