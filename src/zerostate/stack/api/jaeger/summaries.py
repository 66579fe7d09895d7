"""Trace summaries for search results."""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

from zerostate.stack.store import MetricsQuery, Reader, StoredSpan, Trace, summary_of
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.reading.service_names import service_names

_COLLISION_MARGIN_MINUTES: Final = 60
"""Margin around the listed traces within which services can collide."""

_MAX_QUALIFIED_SPANS: Final = 200_000
"""Maximum number of spans to load for their namespaces; further traces keep plain names."""


async def service_names_around(
    reader: Reader, times_ns: Sequence[int]
) -> dict[tuple[str, str], str]:
    """Return the display name of each (name, namespace) that is active around `times_ns`."""
    if not times_ns:
        return {}
    rows = await reader.operation_metrics(
        MetricsQuery(
            first_minute=max(0, min(times_ns) // MINUTE_NS - _COLLISION_MARGIN_MINUTES),
            last_minute=max(times_ns) // MINUTE_NS + _COLLISION_MARGIN_MINUTES,
        )
    )
    return service_names((row.service, row.namespace) for row in rows)


def service_name_of(row: StoredSpan, names: Mapping[tuple[str, str], str]) -> str:
    service = Service.of(row.origin.resource)
    return names.get(service[:2], service.name)


async def qualify_services(reader: Reader, traces: Sequence[Trace]) -> list[Trace]:
    """Return `traces` with colliding service names replaced by ``namespace/name``."""
    names = await service_names_around(reader, [trace.start_ns for trace in traces])
    colliding = {name for (name, _), shown in names.items() if shown != name}
    ids, budget = [], _MAX_QUALIFIED_SPANS
    for trace in traces if colliding else ():
        summary = summary_of(trace)
        if summary.span_count <= budget and any(
            part.service in colliding for part in summary.services
        ):
            ids.append(trace.trace_id)
            budget -= summary.span_count
    if not ids:
        return list(traces)
    loaded = await reader.outlined_traces(ids)
    return await asyncio.to_thread(
        lambda: [_renamed(loaded.get(trace.trace_id, trace), names) for trace in traces]
    )


def _renamed(trace: Trace, names: Mapping[tuple[str, str], str]) -> Trace:
    def rename(row: StoredSpan) -> StoredSpan:
        name = service_name_of(row, names)
        return replace(row, origin=replace(row.origin, service_name=name))

    return replace(trace, spans=tuple(map(rename, trace.spans)))


def summarise(trace: Trace, *, with_root_duration: bool) -> dict[str, object]:
    """Return one element of ``summaries`` in ``/api/v3/trace-summaries``.

    Root fields are omitted if the root span is missing. The root duration and ``isPartial``
    are extensions to Jaeger's response.
    """
    stats = summary_of(trace)
    summary: dict[str, object] = {"traceId": trace.trace_id.hex()}
    if stats.root:
        summary["rootServiceName"], summary["rootOperationName"] = stats.root
        if with_root_duration:
            summary["rootDurationNano"] = str(stats.root_duration_ns)
    if stats.is_partial:
        summary["isPartial"] = True
    return summary | {
        "minStartTimeUnixNano": str(stats.start_ns),
        "maxEndTimeUnixNano": str(stats.end_ns),
        "spanCount": stats.span_count,
        "errorSpanCount": sum(service.error_count for service in stats.services),
        "orphanSpanCount": stats.orphan_count,
        "services": [
            {
                "name": service.service,
                "spanCount": service.span_count,
                "errorSpanCount": service.error_count,
            }
            for service in stats.services
        ],
    }
