"""The gaps of the services that sample their traces without recording the rate."""

from collections import defaultdict

from zerostate.stack.derived.inferred_rates import InferredRates
from zerostate.stack.derived.limits import MAX_UNSAMPLED_SPANS
from zerostate.stack.gaps.schemas import Gap
from zerostate.stack.selection.window import Window
from zerostate.stack.store.aggregates.call_metrics import RECEIVERS
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.gaps.kinds import GapKind
from zerostate.trace_analysis.gaps.sampling import describe_sampling, sampling_remedy
from zerostate.trace_analysis.sampling.inference import Rate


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
        if rate := rates.of(service).rate_at(last_minute):
            shown = window.name_of(service)
            kept = requests[service] / minutes
            gaps[shown] = _gap(shown, rate, kept, affordable_ratio)
    return [gaps[shown] for shown in sorted(gaps)]


def _gap(
    service: str, rate: Rate, requests_per_minute: float, affordable_ratio: float
) -> Gap:
    return {
        "service": service,
        "kind": GapKind.SAMPLING.value,
        "text": describe_sampling(service, rate, requests_per_minute),
        "remedy": sampling_remedy(rate, affordable_ratio),
        "operations": [],
    }
