"""A trace in a few numbers, for lists of traces."""

from zerostate.stack.store import Trace, summary_of


def summarise(trace: Trace, *, with_root_duration: bool) -> dict[str, object]:
    """Return one element of ``summaries`` of ``/api/v3/trace-summaries``.

    What is about the root is left out when it is not stored. How long it took is not in
    Jaeger's answers.
    """
    found = summary_of(trace)
    summary: dict[str, object] = {"traceId": trace.trace_id.hex()}
    if found.root:
        summary["rootServiceName"], summary["rootOperationName"] = found.root
        if with_root_duration:
            summary["rootDurationNano"] = str(found.root_duration_ns)
    return summary | {
        "minStartTimeUnixNano": str(found.start_ns),
        "maxEndTimeUnixNano": str(found.end_ns),
        "spanCount": found.span_count,
        "errorSpanCount": sum(one.error_count for one in found.services),
        "orphanSpanCount": found.orphan_count,
        "services": [
            {
                "name": one.service,
                "spanCount": one.span_count,
                "errorSpanCount": one.error_count,
            }
            for one in found.services
        ],
    }
