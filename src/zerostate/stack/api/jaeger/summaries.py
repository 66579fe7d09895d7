"""Trace summaries for search results."""

from zerostate.stack.store import Trace, summary_of


def summarise(trace: Trace, *, with_root_duration: bool) -> dict[str, object]:
    """Return one element of ``summaries`` in ``/api/v3/trace-summaries``.

    Root fields are omitted if the root span is missing. The root duration is an
    extension to Jaeger's response.
    """
    stats = summary_of(trace)
    summary: dict[str, object] = {"traceId": trace.trace_id.hex()}
    if stats.root:
        summary["rootServiceName"], summary["rootOperationName"] = stats.root
        if with_root_duration:
            summary["rootDurationNano"] = str(stats.root_duration_ns)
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
