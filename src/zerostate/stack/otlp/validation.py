"""What the stack takes from senders, what it repairs and what it leaves out.

Every decoder keeps these rules, whatever the encoding and whatever it decodes into, so
that a span is told the same however it came. How much each encoding may be written
wrong is a matter of its decoder alone: `json_fields` and `protobuf_text`.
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
    "the body has no spans; they belong into resourceSpans[].scopeSpans[].spans[]"
)
"""What the sender of a body with something else in it is told."""

_UINT32_MAX: Final = 2**32 - 1
_SURROGATES: Final = re.compile("[\ud800-\udfff]")


def valid_text(text: str) -> str:
    """Return `text` with U+FFFD for each half of a surrogate pair.

    A text that was cut to a length often ends in one. Bytes that are not UTF-8 become
    U+FFFD as well: ``bytes.decode(errors="replace")``.
    """
    return text if text.isascii() else _SURROGATES.sub("\ufffd", text)


def span_times(start_ns: int, end_ns: int) -> tuple[int, int]:
    """Return a span's start and end; one that was not sent (0) is as the other.

    The order is kept as sent, also where the end comes first.
    """
    return start_ns or end_ns, end_ns or start_ns


def parent_id(sent: bytes) -> bytes:
    """Return a parent's id, empty for "no parent", which some write as zeros."""
    return sent if any(sent) else b""


def takes_link(trace_id: bytes, span_id: bytes) -> bool:
    """Return whether a link with these ids is taken."""
    return is_valid_id(trace_id, TRACE_ID_BYTES) and is_valid_id(span_id, SPAN_ID_BYTES)


def dropped_links(sent_count: int, left_out_count: int) -> int:
    """Return how many links a span lost: at its sender, and here for their ids."""
    return min(sent_count + left_out_count, _UINT32_MAX)


@dataclass(slots=True)
class Tally:
    """The spans of one request: those taken, and those left out for their ids."""

    taken: int = 0
    rejected: int = 0
    because: str = ""

    def takes_span(self, trace_id: bytes, span_id: bytes, parent: bytes) -> bool:
        """Return whether a span with these ids is taken, and count it."""
        problem = id_problem(trace_id, span_id, parent)
        if not problem:
            self.taken += 1
            return True
        self.leave_out(problem)
        return False

    def leave_out(self, problem: str) -> None:
        """Count a span that is not taken; the first problem is told."""
        self.rejected += 1
        self.because = self.because or problem

    def request(
        self,
        resource_spans: tuple[ResourceSpans, ...],
        payload: bytes,
        *,
        sent_anything: bool,
    ) -> DecodedRequest:
        """Return the request that was counted.

        Args:
            resource_spans: The spans taken.
            payload: The same in protobuf.
            sent_anything: Whether the body said anything at all. If so, and it had no
                spans, the sender is told, for it was probably meant to have some.
        """
        if sent_anything and not self.taken and not self.rejected:
            self.because = NO_SPANS
        return DecodedRequest(
            TraceBatch(resource_spans, payload, self.taken),
            self.rejected,
            self.because,
        )
