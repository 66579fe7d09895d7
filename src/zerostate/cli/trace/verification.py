"""``zerostate trace verify``: compare span attributes with signed and on-chain evidence."""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from dataclasses import asdict, dataclass, replace
from functools import partial
from typing import Final

from zerostate.cli.failures import (
    EXIT_CONFLICTING,
    EXIT_CONTRADICTED,
    EXIT_FORGED,
    EXIT_OK,
    EXIT_UNDECIDED,
    EXIT_UNPAID,
    one_line,
)
from zerostate.cli.query import (
    open_query,
    trace_prefix,
)
from zerostate.errors import (
    ChainUnreachableError,
    InvalidQueryError,
)
from zerostate.evidence.channel import ChannelStateEvidence
from zerostate.ids import ChannelId
from zerostate.verification.fetching import prepare_verification
from zerostate.verification.related_traces import ChainLookup
from zerostate.verification.reruns import RERUN_TEXT
from zerostate.verification.rows import Row
from zerostate.verification.settlement import OnChainState, Settlement
from zerostate.verification.verdict import TraceVerdict, Verdict

MAX_VALUE_CHARS: Final = 24
"""Maximum width of a table value. Mismatched values are also listed in full below the table."""

VERDICT_EXIT_CODES: Final[Mapping[Verdict, int]] = {
    "verified": EXIT_OK,
    "differs": EXIT_CONTRADICTED,
    "no evidence": EXIT_UNDECIDED,
    "unpaid": EXIT_UNPAID,
    "forged": EXIT_FORGED,
    "conflicting": EXIT_CONFLICTING,
}

_HEADERS: Final = ("", "spans", "receipt", "channel", "chain")


@dataclass(frozen=True, slots=True)
class VerifiedTrace:
    result: TraceVerdict
    chain: str | None = None

    @property
    def exit_code(self) -> int:
        return VERDICT_EXIT_CODES[self.result.verdict]

    def as_json(self) -> dict[str, object]:
        result = self.result
        settlement = result.settlement
        return {
            "trace_id": result.trace_id,
            "verdict": result.verdict,
            "task_verdicts": dict(result.task_verdicts),
            "task_reruns": dict(result.task_reruns),
            "tasks_paid": result.tasks_paid,
            "rerun": result.rerun,
            "reasons": list(result.reasons),
            "rows": [asdict(row) for row in result.rows],
            "receipt": result.receipt and asdict(result.receipt.receipt),
            "payment": _payment_json(result),
            "settlement": settlement and asdict(settlement),
        }

    def lines(self) -> Iterator[tuple[str, bool]]:
        result = self.result
        yield f"Trace {result.trace_id}", False
        if result.task_verdicts:
            is_mixed = len(result.task_verdicts) > 1
            which = "with the worst verdict" if is_mixed else "of them"
            yield f"{result.tasks_text} One {which}:", False
        yield from _table(tuple(row for row in result.rows if any(_cells(row)[1:])))
        yield "", False
        if result.task_reruns:
            counts = ", ".join(f"{n} {name}" for name, n in result.task_reruns)
            yield f"Spot checks of all tasks: {counts}.", False
        # The counts say as much about a job's sample, unless a result has failed.
        is_counted = result.task_reruns and result.rerun in {"none", "confirmed"}
        if result.receipt and not is_counted:
            yield RERUN_TEXT[result.rerun], result.rerun == "contradicted"
        yield result.text, result.verdict != "verified"
        for reason in result.reasons:
            yield f"  {one_line(reason)}", True
        settlement = result.settlement
        if self.chain is not None and result.payment is None:
            yield "Chain not queried: no signed state identifies a channel.", False
        elif settlement and settlement.trace_ids and settlement.answer is None:
            yield (
                "On-chain claims were not checked; use --chain URL.",
                False,
            )
        elif settlement and settlement.answer and result.payment:
            for line in _unsettled(settlement.answer, result.payment.channel_id):
                yield line, False


def verify_trace(trace_id: str, *, url: str, chain: str | None = None) -> VerifiedTrace:
    """Verify a stored trace against the evidence that it carries.

    All signatures and bindings are verified locally; span attributes are treated as
    unverified claims.

    Args:
        trace_id: Trace id or unique prefix.
        url: URL of the stack's web UI, with ``?token=`` if required.
        chain: JSON-RPC endpoint for checking the channel on chain. Unused if the trace
            has no signed state.

    Raises:
        InvalidQueryError: `trace_id` is invalid or ambiguous, or the channel is not on
            that chain.
        ConfigError: `url` or `chain` is invalid.
        TraceNotFoundError: No such trace is stored.
        QueryError: The stack is unreachable or the trace is too large.
        ChainError: The chain is unreachable or lacks the channel contract.
    """
    prefix = trace_prefix(trace_id)

    async def read() -> Callable[[], TraceVerdict]:
        async with open_query(url) as query:
            return await prepare_verification(query, prefix, chain_lookup(chain))

    return VerifiedTrace(asyncio.run(read())(), chain)


def chain_lookup(url: str | None) -> ChainLookup | None:
    """Return the lookup for ``--chain``, whose errors name that option."""
    return None if url is None else partial(_with_chain_state, url)


def _with_chain_state(
    url: str, payment: ChannelStateEvidence, settlement: Settlement
) -> Settlement:
    # The payment package is slow to import, and needs the extra node.
    from zerostate.payment.settlement_query import query_chain  # noqa: PLC0415  # see above

    try:
        state = query_chain(url, payment.terms, settlement.tx_hashes)
    except ChainUnreachableError as exc:
        raise ChainUnreachableError(f"--chain: {exc}") from exc
    except InvalidQueryError as exc:
        raise InvalidQueryError(f"--chain: {exc}") from exc
    return replace(settlement, answer=state)


def _unsettled(state: OnChainState, channel_id: ChannelId) -> Iterator[str]:
    if state.status == "open":
        yield (
            f"The channel is still open on the chain, with a deposit of {state.deposit}."
        )
        yield f"To settle it and pay out, run: zerostate channel close {channel_id}"
    elif state.status == "closing":
        yield "The channel is closing on the chain, and pays out after its dispute window."


def _payment_json(verdict: TraceVerdict) -> dict[str, object] | None:
    if verdict.payment is None:
        return None
    terms, update = verdict.payment.terms, verdict.payment.update
    return {
        "channel_id": verdict.payment.channel_id,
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
    table = [_HEADERS, *(_cells(row) for row in rows)]
    # Omit empty columns.
    columns = [
        index
        for index in range(len(_HEADERS))
        if any(line[index] for line in table[1:])
    ]
    widths = {index: max(len(line[index]) for line in table) for index in columns}
    verdicts = ["", *(row.verdict for row in rows)]
    for line, verdict in zip(table, verdicts, strict=True):
        cells = [line[index].ljust(widths[index]) for index in columns]
        yield "  ".join(["", *cells, verdict]).rstrip(), verdict == "differs"


def _cells(row: Row) -> tuple[str, ...]:
    claimed = _elide(row.claimed[0]) if row.claimed else ""
    if len(row.claimed) > 1:
        claimed += f" (+{len(row.claimed) - 1})"
    others = (row.signed, row.paid, row.settled)
    return (row.name, claimed, *(_elide(value or "") for value in others))


def _elide(value: str) -> str:
    text = one_line(value)
    if len(text) <= MAX_VALUE_CHARS:
        return text
    half = (MAX_VALUE_CHARS - 1) // 2
    return f"{text[:half]}…{text[-half:]}"
