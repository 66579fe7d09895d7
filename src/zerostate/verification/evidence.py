"""Extraction and signature verification of the evidence in span events."""

import base64
import binascii
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, Generic, TypeVar

from zerostate.errors import EnvelopeError, EvidenceError, QueryError
from zerostate.evidence.channel import (
    MAX_STATE_BYTES,
    ChannelStateEvidence,
    decode_state,
    verify_cosigned,
)
from zerostate.evidence.channel_update import ChannelUpdate
from zerostate.evidence.receipt import (
    MAX_RECEIPT_BYTES,
    Receipt,
    decode_unverified_receipt,
    open_receipt,
    receipt_sha256,
)
from zerostate.semconv import attributes as attr
from zerostate.verification.traces import AttributeValue, SpanEvent, Trace, TraceSpan

MAX_ITEMS: Final = 20_000
"""Maximum distinct receipts, or channel states, verified per trace.

Each takes about 0.5 ms. The limit exceeds what fits in a query API response, so only a
hostile trace reaches it.
"""

MAX_REPORTED: Final = 20
"""Maximum invalid items reported individually; the rest are only counted."""

_MAX_BYTES: Final = max(MAX_RECEIPT_BYTES, MAX_STATE_BYTES)

T = TypeVar("T")
U = TypeVar("U")


@dataclass(frozen=True, slots=True)
class VerifiedReceipt:
    """A receipt with a valid executor signature."""

    receipt: Receipt
    sha256: str
    """SHA-256 of the receipt's bytes as they appear in the trace."""


@dataclass(frozen=True, slots=True)
class StateOccurrence:
    """A co-signed channel state with the span and the event that carry it."""

    span: TraceSpan
    event: SpanEvent
    state: ChannelStateEvidence


@dataclass(frozen=True, slots=True)
class Evidence:
    receipts: tuple[VerifiedReceipt, ...]
    """Deduplicated, in order of appearance."""

    states: tuple[ChannelStateEvidence, ...]
    """Channel states with valid signatures from both parties, deduplicated."""

    holders: tuple[StateOccurrence, ...]
    """Every occurrence of `states` in the trace; payer and payee both record a payment."""

    forged: tuple[str, ...]
    """Descriptions of the items that failed verification."""

    forged_receipt: Receipt | None = None
    """Unverified contents of the first receipt that failed verification."""

    forged_update: ChannelUpdate | None = None
    """Unverified contents of the first channel state that failed verification."""


def extract_evidence(trace: Trace) -> Evidence:
    """Verify every receipt and channel state in the events of `trace`.

    Events without a payload are skipped.

    Raises:
        QueryError: The trace has more than `MAX_ITEMS` distinct items.
    """
    forged = _Failures()
    receipts = _Verifier(_receipt, decode_unverified_receipt, forged)
    states = _Verifier(verify_cosigned, _read_update, forged)
    holders = []
    for span, event in _events(trace):
        if event.name == attr.EVENT_RECEIPT_ISSUED:
            receipts.verify(span, event, attr.RECEIPT_ENVELOPE)
        elif event.name == attr.EVENT_PAYMENT_STATE:
            state = states.verify(span, event, attr.PAYMENT_STATE_BYTES)
            if state is not None:
                holders.append(StateOccurrence(span, event, state))
    # Deduplicate by hash, because the same bytes have several base64 encodings.
    distinct = {proven.sha256: proven for proven in receipts.proven()}
    return Evidence(
        tuple(distinct.values()),
        states.proven(),
        tuple(holders),
        forged.messages(),
        receipts.unproven,
        states.unproven,
    )


class _Failures:
    def __init__(self) -> None:
        self._messages: list[str] = []
        self._omitted = 0

    def add(self, problem: str) -> None:
        if len(self._messages) < MAX_REPORTED:
            self._messages.append(problem)
        else:
            self._omitted += 1

    def messages(self) -> tuple[str, ...]:
        more = (
            [f"and {self._omitted} more verification failures"] if self._omitted else []
        )
        return (*self._messages, *more)


class _Verifier(Generic[T, U]):
    """A verifier that caches its result for each distinct payload.

    Attributes:
        unproven: Contents of the first invalid payload that could be decoded.
    """

    def __init__(
        self,
        verify: Callable[[bytes], T],
        read: Callable[[bytes], U],
        forged: _Failures,
    ) -> None:
        self.unproven: U | None = None
        self._verify = verify
        self._read = read
        self._forged = forged
        self._seen: dict[str, T | None] = {}

    def verify(self, span: TraceSpan, event: SpanEvent, key: str) -> T | None:
        value = event.attributes.get(key)
        if value is None:
            return None
        # Truncation is safe: a longer value is rejected for its length.
        cache_key = str(value)[: 2 * _MAX_BYTES + 1]
        if cache_key not in self._seen:
            if len(self._seen) >= MAX_ITEMS:
                raise QueryError(f"trace has more than {MAX_ITEMS} pieces of evidence")
            self._seen[cache_key] = self._verify_uncached(span, event, value)
        return self._seen[cache_key]

    def proven(self) -> tuple[T, ...]:
        """Return the distinct valid items in order of appearance."""
        return tuple(item for item in self._seen.values() if item is not None)

    def _verify_uncached(
        self, span: TraceSpan, event: SpanEvent, value: AttributeValue
    ) -> T | None:
        try:
            return self._verify(_bytes(value))
        except (EnvelopeError, EvidenceError) as exc:
            self._forged.add(f"{event.name} on {span.name} ({span.span_id}): {exc}")
        if self.unproven is None:
            with suppress(EnvelopeError, EvidenceError):
                self.unproven = self._read(_bytes(value))
        return None


def _events(trace: Trace) -> Iterator[tuple[TraceSpan, SpanEvent]]:
    return ((span, event) for span in trace.spans for event in span.events)


def _receipt(data: bytes) -> VerifiedReceipt:
    return VerifiedReceipt(open_receipt(data), receipt_sha256(data))


def _read_update(data: bytes) -> ChannelUpdate:
    return decode_state(data).update


def _bytes(value: AttributeValue) -> bytes:
    if not isinstance(value, str):
        raise EvidenceError(f"expected a base64 string, got {type(value).__name__}")
    if len(value) > 2 * _MAX_BYTES:
        raise EvidenceError(f"evidence exceeds the limit of {_MAX_BYTES} bytes")
    try:
        return base64.b64decode(value, validate=True)
    except (binascii.Error, ValueError) as exc:
        raise EvidenceError(f"invalid base64: {exc}") from exc
