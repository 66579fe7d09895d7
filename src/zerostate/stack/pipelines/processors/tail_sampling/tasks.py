"""Detection of peer network tasks whose receipt or payment fails verification."""

from collections.abc import Iterator
from typing import Final

from zerostate.errors import OtlpDecodeError, QueryError
from zerostate.stack.otlp import decode_protobuf
from zerostate.stack.store import Trace
from zerostate.stack.store.model.batches import traces_of

_VERIFIED: Final = frozenset(("receipt_verified", "payment_verified"))
"""Names of the verification results in `zerostate.verification`."""


def failing_traces(request: bytes) -> Iterator[bytes]:
    """Yield the ids of the traces in a request that fail verification.

    A trace fails if signed evidence contradicts its spans, or if a peer reported a
    failed check.
    """
    try:
        batch = decode_protobuf(request).batch
    except OtlpDecodeError:
        return
    for trace in traces_of(batch):
        if _fails(trace):
            yield trace.trace_id


def _fails(trace: Trace) -> bool:
    # Import lazily: most stacks never see a task, and signature checks need extra
    # libraries.
    from zerostate.stack.task_network.tasks.convert import read_trace  # noqa: PLC0415 - above
    from zerostate.verification.field_comparison import judgement_of  # noqa: PLC0415 - above
    from zerostate.verification.related_traces import (  # noqa: PLC0415 - above
        StoredTaskTraces,
        verify_task_traces,
    )

    try:
        report = verify_task_traces(StoredTaskTraces(read_trace(trace)))
    except QueryError:
        # The trace has too much evidence to verify.
        return True
    return judgement_of(report) == "contradicts" or any(
        row.name in _VERIFIED and "false" in row.claimed for row in report.rows
    )
