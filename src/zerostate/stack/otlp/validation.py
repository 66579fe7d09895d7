"""Rules for accepting, repairing and dropping received spans.

All decoders apply these rules, so the result does not depend on the encoding. Leniency
that is specific to one encoding is in `json_fields` and `protobuf_text`.
"""

import re
from dataclasses import dataclass
from typing import Final

from zerostate.stack.otlp.model import (
    SPAN_ID_BYTES,
    TRACE_ID_BYTES,
    DecodedRequest,
    ResourceSpans,
    TraceBatch,
    id_problem,
    is_valid_id,
)

NO_SPANS: Final = (
    "request has no spans; expected them in resourceSpans[].scopeSpans[].spans[]"
)

_UINT32_MAX: Final = 2**32 - 1
_SURROGATES: Final = re.compile("[\ud800-\udfff]")


def valid_text(text: str) -> str:
    """Replace lone surrogates, which are common in truncated strings, with U+FFFD.

    This matches how ``bytes.decode(errors="replace")`` treats invalid UTF-8.
    """
    return text if text.isascii() else _SURROGATES.sub("\ufffd", text)


def span_times(start_ns: int, end_ns: int) -> tuple[int, int]:
    """Return a span's start and end times, each defaulting to the other if unset (0).

    The times are not swapped if the end precedes the start.
    """
    return start_ns or end_ns, end_ns or start_ns


def parent_id(sent: bytes) -> bytes:
    """Normalise an all-zero parent id, which some clients use for root spans, to empty."""
    return sent if any(sent) else b""


def is_valid_link(trace_id: bytes, span_id: bytes) -> bool:
    return is_valid_id(trace_id, TRACE_ID_BYTES) and is_valid_id(span_id, SPAN_ID_BYTES)


def dropped_links(sent_count: int, invalid_count: int) -> int:
    """Add the links dropped for invalid ids to the client's dropped count."""
    return min(sent_count + invalid_count, _UINT32_MAX)


@dataclass(slots=True)
class SpanValidator:
    accepted: int = 0
    rejected: int = 0
    reason: str = ""

    def accept_span(self, trace_id: bytes, span_id: bytes, parent: bytes) -> bool:
        """Validate a span's ids, count the span, and return whether it is accepted."""
        problem = id_problem(trace_id, span_id, parent)
        if not problem:
            self.accepted += 1
            return True
        self.reject(problem)
        return False

    def reject(self, problem: str) -> None:
        """Count a rejected span. Only the first reason is reported."""
        self.rejected += 1
        self.reason = self.reason or problem

    def request(
        self,
        resource_spans: tuple[ResourceSpans, ...],
        payload: bytes,
        *,
        has_content: bool,
    ) -> DecodedRequest:
        """Build the decoded request from the accepted spans and their protobuf `payload`.

        A body with content but no spans is probably a mistake, so the client gets a
        warning.
        """
        if has_content and not self.accepted and not self.rejected:
            self.reason = NO_SPANS
        return DecodedRequest(
            TraceBatch(resource_spans, payload, self.accepted),
            self.rejected,
            self.reason,
        )
