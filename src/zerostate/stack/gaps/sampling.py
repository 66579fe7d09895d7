"""The gaps of the services that sample their traces without recording the rate."""

from collections import defaultdict
from dataclasses import replace
from typing import Final

from zerostate.stack.derived.inferred_rates import InferredRates
from zerostate.stack.derived.limits import MAX_UNSAMPLED_SPANS
from zerostate.stack.derived.request_metrics import (
    HTTP_METRICS,
    RPC_METRICS,
    RequestMetrics,
)
from zerostate.stack.gaps.schemas import Gap
from zerostate.stack.otlp import SpanKind
from zerostate.stack.selection.window import Window
from zerostate.stack.store import Reader
from zerostate.stack.store.aggregates.call_metrics import RECEIVERS
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.metrics.store import MetricStore
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.gaps.kinds import GapKind
from zerostate.trace_analysis.gaps.sampling import (
    SAMPLE_LATER,
    describe_missing_spans,
    describe_sampling,
    sampling_remedy,
)
from zerostate.trace_analysis.sampling.metric_counts import (
    COMPARED_MINUTES,
    MIN_COMPARED_MINUTES,
    lacks_spans,
)

_MAX_COMPARED_SERVICES: Final = 40
"""The busiest services whose metrics one search reads."""


def sampling_gaps(
    window: Window, rates: InferredRates, name: str, now_ns: int
) -> list[Gap]:
    """Return the gaps of a service, or of all if `name` is empty, as of the end of a window."""
    end_ns = min(window.end_ns, now_ns)
    last_minute = (end_ns - 1) // MINUTE_NS
    minutes = max((end_ns - window.start_ns) / MINUTE_NS, 1)
    unsampled_spans = 0.0
    requests = defaultdict[Service, float](float)
    for row in window.rows:
        count = row.durations.weight
        unsampled_spans += count * rates.weight(row.identity, last_minute)
        requests[row.identity] += count * (row.kind in RECEIVERS)
    affordable_ratio = MAX_UNSAMPLED_SPANS * minutes / max(unsampled_spans, 1)
    gaps: dict[str, Gap] = {}
    # Of several environments, the busiest is described.
    for service in sorted(window.named(name), key=requests.__getitem__):
        history = rates.of(service)
        # The last rate remains after the service has begun to record thresholds.
        is_current = history.last_minute >= window.start_ns // MINUTE_NS
        if (rate := history.rate_at(last_minute)) and is_current:
            shown = window.name_of(service)
            text = describe_sampling(shown, rate, requests[service] / minutes)
            gaps[shown] = _gap(shown, text, sampling_remedy(rate, affordable_ratio))
    return [gaps[shown] for shown in sorted(gaps)]


async def missing_span_gaps(
    window: Window, weighted: Reader, store: MetricStore, name: str, now_ns: int
) -> list[Gap]:
    """Return the services whose metrics count far more requests than their `weighted` spans.

    Only the end of the window is compared, without the minutes whose spans may yet arrive.
    """
    end = min(window.end_ns, now_ns - MINUTE_NS) // MINUTE_NS
    minutes = range(max(end - COMPARED_MINUTES, window.start_ns // MINUTE_NS), end)
    if len(minutes) < MIN_COMPARED_MINUTES:
        return []
    metrics = RequestMetrics(store, minutes)
    names = await metrics.names((*HTTP_METRICS, *RPC_METRICS))
    if not (services := names.keys() & window.named(name).keys()):
        return []
    spans = await _server_spans(weighted, window, minutes)
    busiest = sorted(services & spans.keys(), key=lambda e: (sum(spans[e].values()), e))
    gaps: dict[str, Gap] = {}
    for service in busiest[-_MAX_COMPARED_SERVICES:]:
        metric = names[service]
        if ratio := await _traced_ratio(metrics, service, metric, spans[service]):
            shown = window.name_of(service)
            text = describe_missing_spans(shown, metric, ratio)
            gaps[shown] = _gap(shown, text, SAMPLE_LATER)
    return [gaps[shown] for shown in sorted(gaps)]


async def _server_spans(
    reader: Reader, window: Window, minutes: range
) -> dict[Service, dict[int, float]]:
    query = replace(
        window.query,
        first_minute=minutes.start,
        last_minute=minutes[-1],
        step_minutes=1,
        merges_operations=True,
    )
    spans: dict[Service, dict[int, float]] = defaultdict(lambda: defaultdict(float))
    for row in await reader.operation_metrics(query):
        if row.kind == SpanKind.SERVER:
            spans[row.identity][row.minute] += row.durations.weight
    return spans


async def _traced_ratio(
    metrics: RequestMetrics, service: Service, name: str, spans: dict[int, float]
) -> float | None:
    """Return the share of the requests that the spans stand for, if it is far too low."""
    requests = await metrics.requests(service, name)
    # The service may have begun to send spans during the first of these minutes.
    minutes = [each for each in requests if each > min(spans)]
    weighted = sum(spans.get(each, 0) for each in minutes)
    counted = sum(requests[each] for each in minutes)
    if len(minutes) < MIN_COMPARED_MINUTES or not lacks_spans(weighted, counted):
        return None
    # Health checks are often excluded from traces alone.
    checks = await metrics.health_checks(service, name)
    counted -= sum(checks.get(each, 0) for each in minutes)
    return weighted / counted if lacks_spans(weighted, counted) else None


def _gap(service: str, text: str, remedy: str) -> Gap:
    return {
        "service": service,
        "kind": GapKind.SAMPLING.value,
        "text": text,
        "remedy": remedy,
        "operations": [],
    }
