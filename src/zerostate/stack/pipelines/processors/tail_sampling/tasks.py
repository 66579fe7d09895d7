"""Tasks of the peer network whose receipt or payment is not what it should be."""

from collections.abc import Iterator
from typing import Final

from zerostate.errors import OtlpDecodeError, QueryError
from zerostate.stack.otlp import decode_protobuf
from zerostate.stack.store import Trace
from zerostate.stack.store.index import traces_of

_VERIFIED: Final = frozenset(("receipt_verified", "payment_verified"))
"""What spans say of a verification, as `zerostate.verification` names it."""


def failing_traces(request: bytes) -> Iterator[bytes]:
    """Yield the ids of traces in a request that fail verification.

    Either signed evidence contradicts what their spans say, or a peer found it wrong.
    """
    try:
        batch = decode_protobuf(request).batch
    except OtlpDecodeError:
        return
    for trace in traces_of(batch):
        if _fails(trace):
            yield trace.trace_id


def _fails(trace: Trace) -> bool:
    # Most stacks never see a task, and checking signatures needs libraries of its own.
    from zerostate.stack.analysis.tasks.convert import read_trace  # noqa: PLC0415 - above
    from zerostate.verification.figures import judgement_of  # noqa: PLC0415 - above
    from zerostate.verification.related_traces import (  # noqa: PLC0415 - above
        StoredStory,
        judge_story,
    )

    try:
        found = judge_story(StoredStory(read_trace(trace)))
    except QueryError:
        # It has more evidence than can be looked at.
        return True
    return judgement_of(found) == "contradicts" or any(
        row.name in _VERIFIED and "false" in row.claimed for row in found.rows
    )
