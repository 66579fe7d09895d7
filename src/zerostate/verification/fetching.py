"""The retrieval of a task's trace and its settlements from a stack, for verification."""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from functools import partial
from typing import Final, Protocol, cast

from zerostate.errors import InvalidQueryError, QueryError, TraceNotFoundError
from zerostate.semconv import spans
from zerostate.verification.related_traces import (
    ChainLookup,
    StoredTaskTraces,
    TaskTally,
    verify_task_traces,
)
from zerostate.verification.traces import Trace, parse_trace
from zerostate.verification.verdict import TraceVerdict

MAX_SETTLEMENTS: Final = 8
"""Maximum number of settlement traces to read. Payer and payee record one each."""


class Link(Protocol):
    """A trace that links to another, or is linked from it."""

    @property
    def trace_id(self) -> str: ...

    @property
    def root(self) -> str:
        """The name of its root span."""


class TraceSource(Protocol):
    """A client of a stack's query API."""

    async def request(self, path: str, params: Mapping[str, str], /) -> object: ...

    async def trace(self, trace_id: str, /) -> Trace: ...

    async def linked_traces(self, trace_id: str, /) -> Sequence[Link]: ...


async def prepare_verification(
    source: TraceSource, trace_id: str, lookup: ChainLookup | None
) -> Callable[[], TraceVerdict]:
    """Fetch a trace and its settlements; a large one is verified page by page.

    Returns:
        The last step, which may query the chain and must therefore run outside asyncio.
    """
    if tally := await _verify_pages(source, trace_id):
        settlements = tuple([found async for found in _settlements(source, trace_id)])
        return partial(tally.verdict, settlements, lookup)
    trace = await source.trace(trace_id)
    settlements = tuple([found async for found in _settlements(source, trace.trace_id)])
    return partial(verify_task_traces, StoredTaskTraces(trace, settlements), lookup)


async def _settlements(source: TraceSource, trace_id: str) -> AsyncIterator[Trace]:
    count = 0
    for linked in await source.linked_traces(trace_id):
        if linked.root == spans.PAYMENT_CHANNEL_SETTLE.name and count < MAX_SETTLEMENTS:
            try:
                yield await source.trace(linked.trace_id)
                count += 1
            except TraceNotFoundError:
                # Retention may have deleted it since the links were fetched.
                continue


async def _verify_pages(source: TraceSource, trace_id: str) -> TaskTally | None:
    """Verify the tasks of a trace that has several pages; otherwise return None."""
    path, tally = f"/api/zs/tasks/{trace_id}/spans", TaskTally()
    try:
        document = await source.request(path, {"pageToken": "0"})
    except (InvalidQueryError, QueryError, TraceNotFoundError):
        return None  # the backend may lack the route
    token = document.get("nextPageToken") if isinstance(document, dict) else None
    if not token:
        return None
    while True:
        tally.add_page(parse_trace(document, trace_id))
        if not token:
            return None if tally.is_empty else tally
        document = await source.request(path, {"pageToken": token})
        token = cast("dict[str, str]", document).get("nextPageToken")
