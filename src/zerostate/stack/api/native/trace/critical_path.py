"""Critical path endpoint."""

from array import array
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import repeat
from operator import sub
from typing import cast, final

import numpy as np
import pyarrow as pa
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.errors import InvalidQueryError, TraceNotFoundError
from zerostate.stack.api.native.trace.trace_schemas import (
    PathColumns,
    PathSegments,
    PathSummary,
)
from zerostate.stack.api.responses import (
    build_in_thread,
    columnar_response,
    lazy_response,
    v3_errors,
)
from zerostate.stack.api.trace_ids import find_trace_id
from zerostate.stack.store import Reader
from zerostate.stack.store.model.timed_columns import timed_spans_in
from zerostate.trace_analysis.reading.timed_spans import TimedSpan
from zerostate.trace_analysis.timing.critical_path import (
    SegmentColumns,
    path_columns,
    summarise_path,
)


@final
class CriticalPathApi:
    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    def routes(self) -> list[BaseRoute]:
        path = "/api/zs/traces/{trace_id}/critical-path"
        return [Route(path, v3_errors(self._path))]

    async def _path(self, request: Request) -> Response:
        trace_id = await find_trace_id(
            self._reader, "traceId", request.path_params["trace_id"]
        )
        outlines = await self._reader.outline_table(trace_id)
        spans = await build_in_thread(partial(timed_spans_in, outlines))
        services = await build_in_thread(partial(_service_codes, outlines))
        del outlines  # Free the table before the path is computed.
        if not spans:
            raise TraceNotFoundError("No traces found")
        form = request.query_params.get("form", "segments")
        if form not in ("segments", "columns"):
            raise InvalidQueryError("parameter 'form' must be segments or columns")

        def build() -> Response:
            path = path_columns(spans)
            if form == "segments":
                return lazy_response(_segments(trace_id, spans, path))
            body = _columns(trace_id, spans, path, _summary(spans, path, services))
            del path  # Before the columns are encoded.
            return columnar_response(body)

        return await build_in_thread(build)


def _segments(
    trace_id: bytes, spans: Sequence[TimedSpan], path: SegmentColumns
) -> PathSegments:
    return {
        "traceId": trace_id.hex(),
        "segments": (
            {
                "spanId": _id_of(spans[index]).hex(),
                "startTimeUnixNano": str(start_ns),
                "endTimeUnixNano": str(end_ns),
                "clockOffsetNano": str(offset_ns),
            }
            for index, start_ns, end_ns, offset_ns in zip(*path, strict=True)
        ),
    }


def _columns(
    trace_id: bytes,
    spans: Sequence[TimedSpan],
    path: SegmentColumns,
    summary: PathSummary | None,
) -> PathColumns:
    """Encode the critical path as columns, which is ten times smaller for large traces."""
    start_ns = min(span.start_ns for span in spans)
    positions, ids, count = array("i", [-1]) * len(spans), bytearray(), 0
    for index in path.spans:
        if positions[index] < 0:
            positions[index] = count
            ids += _id_of(spans[index])
            count += 1
    return {
        "traceId": trace_id.hex(),
        "summary": summary,
        "startTimeUnixNano": str(start_ns),
        "span": pa.array(np.asarray(positions)[np.asarray(path.spans)]),
        "start": _differences(path.starts_ns, repeat(start_ns)),
        "duration": _differences(path.ends_ns, path.starts_ns),
        "spanIds": ids.hex(),
    }


def _differences(
    later_ns: Sequence[int], earlier_ns: Iterable[int]
) -> pa.Array | list[int]:
    try:
        values = map(sub, later_ns, earlier_ns)
        return pa.array(np.fromiter(values, np.int64, len(later_ns)))
    except OverflowError:
        # A client's clock was wrong by centuries.
        return list(map(sub, later_ns, earlier_ns))


def _service_codes(outlines: pa.Table) -> Sequence[int]:
    """Return a number for each span that identifies its service and namespace."""
    names, namespaces = (
        np.array(outlines[name].combine_chunks().dictionary_encode().indices, np.int64)
        for name in ("service", "namespace")
    )
    return np.asarray(names * len(outlines) + namespaces).data


def _summary(
    spans: Sequence[TimedSpan],
    path: SegmentColumns,
    services: Sequence[int],
) -> PathSummary | None:
    top = summarise_path(path, lambda index: (services[index], spans[index].name))
    if top is None:
        return None
    return {
        "spanId": _id_of(spans[top.span]).hex(),
        "spanCount": top.span_count,
        "duration": top.operation_ns,
        "pathDuration": top.path_ns,
        "share": top.share,
        "idleRatio": top.idle_ratio,
    }


def _id_of(span: TimedSpan) -> bytes:
    return cast("bytes", span.span_id)
