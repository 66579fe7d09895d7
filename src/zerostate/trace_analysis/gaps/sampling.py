"""The description and the remedy of sampling whose rate the spans do not record."""

from typing import Final

from zerostate.trace_analysis.sampling.inference import Rate

_MIN_REQUESTS_PER_MINUTE: Final = 60
"""With fewer, a route with a tenth of the traffic has too few requests in a fault of 30 s."""

_MIN_RAISE_RATIO: Final = 1.5
"""A smaller increase is not worth a restart."""

SAMPLE_LATER: Final = (
    "To keep every failure and record the rate, set OTEL_TRACES_SAMPLER=parentbased_always_on"
    " where the traces start, and use the tail_sampling processor of the stack."
    " In Python, ZeroState's library does both at any sampling rate."
)


def describe_sampling(service: str, rate: Rate, requests_per_minute: float) -> str:
    """Describe a gap. `requests_per_minute` counts the stored requests, and is 0 for jobs."""
    if rate.is_partial:
        return (
            f"{service} has traces that were sampled at different rates, which they do not"
            " record, so its counts are too low."
        )
    text = (
        f"{service} keeps about {rate.ratio * 100:.3g} % of its traces without recording that"
        " rate, so its counts are estimates."
    )
    if 0 < requests_per_minute < _MIN_REQUESTS_PER_MINUTE:
        text += (
            f" With about {requests_per_minute:.2g} stored requests per minute, a short fault"
            " may go unnoticed."
        )
    return text


def describe_missing_spans(service: str, metric: str, ratio: float) -> str:
    """Describe a service whose spans stand for a `ratio` of the requests that a metric counts."""
    return (
        f"{service} has spans for about {ratio * 100:.2g} % of the requests that its metric"
        f" {metric} counts, so its counts are too low. A sampler or a proxy drops traces"
        " without recording the rate, or exports are lost."
    )


def sampling_remedy(rate: Rate, affordable_ratio: float) -> str:
    """Suggest a remedy, given the share of all traffic that the stack evaluates in full."""
    if rate.is_partial or affordable_ratio < min(1, _MIN_RAISE_RATIO * rate.ratio):
        return SAMPLE_LATER
    ratio = f"{min(affordable_ratio, 1):.1g}"
    return (
        f"At the current traffic, the stack evaluates every span up to a rate of about {ratio}:"
        f" set OTEL_TRACES_SAMPLER_ARG={ratio}. {SAMPLE_LATER}"
    )
