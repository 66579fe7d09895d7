"""Loading of some tasks of a trace that is too large to load as a whole."""

import asyncio
from collections.abc import Iterable
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.stack.api.native.task_network.jobs import spanset
from zerostate.stack.store import Reader, Trace, TraceQuery
from zerostate.stack.store.context.result_memory import (
    ResultMemory,
    ResultTooLargeError,
    admit,
    attempt,
)
from zerostate.stack.store.model.records import END_OF_TIME_NS

PAGE_SPANS: Final = 20_000
"""Expected number of spans per page: about 600 tasks."""

BUCKETS: Final = 256
"""Number of groups into which the first two hex digits of their ids divide tasks."""

MAX_DEPTH: Final = 256
"""Number of ancestors searched for a span's task; it also ends cycles."""


def page_pattern(first: int, span_count: int) -> tuple[str, int | None]:
    """Return the task id pattern of the page that starts at a bucket, and the next bucket."""
    end = min(BUCKETS, first + max(1, BUCKETS * PAGE_SPANS // max(1, span_count)))
    digits = "|".join(f"{bucket:02x}" for bucket in range(first, end))
    return f"task-({digits}).*", end if end < BUCKETS else None


async def load_tasks(
    reader: Reader,
    trace_id: bytes,
    outline: pa.Table,
    pattern: str,
    running_ids: Iterable[bytes] = (),
) -> Trace:
    """Return the spans of the tasks whose ids match a regular expression.

    `running_ids` are the ids of their unfinished spans, which a search does not find.

    Raises:
        ResultTooLargeError: They exceed the memory for results.
    """
    condition = f'trace:id = "{trace_id.hex()}" && span.{attr.TASK_ID} =~ "{pattern}"'
    query = TraceQuery(traceql=spanset(f"{{ {condition} }}"), limit=PAGE_SPANS)
    with attempt(keep=False):
        page = await reader.find_spans(query)
        if page.is_partial or len(page.spans) == query.limit:
            raise ResultTooLargeError(
                "the search for the tasks' spans reached its limit"
            )
        seeds = [row.span.span_id for row in page.spans]
        del page
    seeds += running_ids
    rows = await asyncio.to_thread(_subtrees, outline, seeds)
    if not len(rows):
        return Trace(trace_id, ())
    # A budget of its own, because the outline of a large trace uses most of the request's.
    with ResultMemory().request():
        admit()
        loaded = await reader.trace_part(
            trace_id, rows["stored_id"].to_pylist(), (0, END_OF_TIME_NS)
        )
    return Trace(trace_id, tuple(sorted(loaded, key=lambda row: row.span.start_ns)))


def _subtrees(outline: pa.Table, seeds: list[bytes]) -> pa.Table:
    """Select the `seeds` and their descendants, except inside other tasks; see `split_tasks`."""
    is_seed = np.asarray(pc.is_in(outline["stored_id"], pa.array(seeds, pa.binary())))
    is_task = is_seed | np.asarray(pc.equal(outline["name"], spans.TASK_RUN.name))
    found = pc.index_in(outline["parent_id"], outline["span_id"].combine_chunks())
    parents = np.asarray(pc.fill_null(found, -1))
    is_selected = np.zeros(len(outline), dtype=bool)
    rows = ancestors = np.arange(len(outline))
    for _ in range(MAX_DEPTH):
        hits = is_task[ancestors]
        is_selected[rows[hits]] = is_seed[ancestors[hits]]
        ancestors = parents[ancestors]
        rows, ancestors = rows[ancestors >= 0], ancestors[ancestors >= 0]
    return outline.filter(pa.array(is_selected))
