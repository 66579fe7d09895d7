"""The logs and OTLP metrics that changed with an incident.

`docs/internals/incidents.md` describes the method.
"""

import asyncio
import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from statistics import median
from typing import Final

import numpy as np

from zerostate.errors import InvalidQueryError
from zerostate.stack.comparison.evidence import MAX_SERVICES
from zerostate.stack.comparison.log_changes import (
    PLACE_KEYS,
    Period,
    Periods,
    Scope,
    log_changes,
)
from zerostate.stack.derived.schemas import ConcurrentChanges, MetricChange
from zerostate.stack.incidents.schemas import Incident
from zerostate.stack.store import LogReader
from zerostate.stack.store.metrics.charts import Chart, ChartQuery
from zerostate.stack.store.metrics.store import MetricStore
from zerostate.trace_analysis.incidents.reasons.logs import search_words
from zerostate.trace_analysis.reading.tables.conventions import (
    UNKNOWN_SERVICE,
    first_text,
)
from zerostate.units import NS_PER_S

TIMEOUT_S: Final = 20
"""Each metric costs a query. After this time, the changes found so far are returned."""

MAX_CHANGES: Final = 6

_PERIOD_NS: Final = 600 * NS_PER_S
_PERIOD_STEPS: Final = 10
"""The periods of a long incident span this many steps of its series, which are coarse."""

_DEFAULT_STEP_NS: Final = 10 * NS_PER_S
_MIN_BASELINE_NS: Final = 30 * NS_PER_S
_MIN_BASELINE_STEPS: Final = 3
_MIN_LOG_FACTOR: Final = 3
_MIN_SHIFT_RATIO: Final = 1 / 3
_MIN_EVIDENCE: Final = {True: 2.0, False: 8.0}
"""The required log-likelihood ratio, by whether it is a rise in warnings or errors."""


def period_ns(incident: Incident) -> int:
    return max(_PERIOD_NS, _PERIOD_STEPS * int(incident["series"]["stepNano"]))


def periods_of(incident: Incident, others: Sequence[Incident], now_ns: int) -> Periods:
    def period(each: Incident) -> Period:
        return int(each["startTimeUnixNano"]), int(each["endTimeUnixNano"] or now_ns)

    start_ns, end_ns = period(incident)
    series, length_ns = incident["series"], period_ns(incident)
    # The data may begin later than the series.
    empty = next((at for at, v in enumerate(series["values"]) if v is not None), 0)
    data_ns = int(series["startTimeUnixNano"]) + empty * int(series["stepNano"])
    first_ns = max(
        start_ns - length_ns,
        data_ns if series["values"] else 0,
        # The effects of an incident that was already under way belong to the baseline.
        *(a for a, b in map(period, others) if a + _MIN_BASELINE_NS < start_ns < b),
    )
    return Periods(
        (min(first_ns, start_ns), start_ns),
        (start_ns, max(start_ns + NS_PER_S, min(end_ns, start_ns + length_ns))),
        [each for each in map(period, others) if each[1] <= start_ns],
    )


async def concurrent_changes(
    incident: Incident,
    periods: Periods,
    places: Collection[str],
    stores: tuple[LogReader | None, MetricStore | None],
) -> ConcurrentChanges:
    """Compare the telemetry of the services at fault, and of a caller that saw the fault.

    Telemetry without a service counts if it names one of `places`: pods, containers or hosts.
    """
    logs, metrics = stores
    names = [each["name"] for each in incident["causes"] if each["kind"] == "service"]
    is_dependency = incident["causes"][0]["kind"] == "dependency"
    if not names or is_dependency or incident["effect"] == "failing":
        names.insert(0, incident["series"]["service"])
    services = [*dict.fromkeys(filter(None, names))][:MAX_SERVICES]
    result = ConcurrentChanges(services=services, logs=[], metrics=[], complete=True)
    try:
        async with asyncio.timeout(TIMEOUT_S):
            for service in [*services, *([UNKNOWN_SERVICE] if places else [])]:
                own = () if service in services else places
                if logs:
                    scope = (
                        Scope.of_places(own)
                        if own
                        else Scope.of_service(service, incident["environment"])
                    )
                    await _add_logs(result, logs, scope, periods)
                if metrics:
                    await _add_metrics(
                        result, metrics, (service, own), incident, periods
                    )
    except TimeoutError:
        result["complete"] = False
    # New warnings come first, and histograms last: they mostly restate the symptom.
    result["logs"].sort(
        key=lambda c: (c["during"] < c["before"], not c["warning"], -c["score"])
    )
    result["metrics"].sort(key=lambda c: (c["kind"] == "histogram", -c["score"]))
    del result["logs"][MAX_CHANGES:], result["metrics"][MAX_CHANGES:]
    return result


async def _add_logs(
    result: ConcurrentChanges, logs: LogReader, scope: Scope, periods: Periods
) -> None:
    changes, is_complete = await log_changes(logs, scope, periods)
    result["complete"] &= is_complete
    for each in changes:
        during, before = each.rates
        is_certain = each.evidence >= _MIN_EVIDENCE[each.is_warning and during > before]
        if is_certain and max(each.rates) >= _MIN_LOG_FACTOR * min(each.rates):
            result["logs"].append(
                {
                    "service": each.service,
                    "example": each.example,
                    "words": search_words(each.template),
                    "warning": each.is_warning,
                    "before": before,
                    "during": during,
                    "score": each.evidence,
                }
            )


async def _add_metrics(
    result: ConcurrentChanges,
    metrics: MetricStore,
    owner: tuple[str, Collection[str]],
    incident: Incident,
    periods: Periods,
) -> None:
    """Add the series of each metric that changed most, on the time axis of the incident."""
    series, (service, places) = incident["series"], owner
    environment = "" if places else incident["environment"]

    def accepts(resource: Mapping[str, str]) -> bool:
        return not places or first_text(resource, *PLACE_KEYS) in places

    start_ns, step_ns = int(series["startTimeUnixNano"]), int(series["stepNano"])
    end_ns = start_ns + step_ns * len(series["values"])
    if not series["values"]:
        start_ns, step_ns = periods.before[0], max(step_ns, _DEFAULT_STEP_NS)
        end_ns = start_ns + step_ns * math.ceil(
            (periods.during[1] - start_ns) / step_ns
        )
    listing = await metrics.listing(service, start_ns, end_ns, environment)
    for info in listing.metrics.get(service, []):
        # The other metrics of a host mostly reflect the other processes on it.
        is_of_host = info.name.startswith("system.") and not places
        if is_of_host and not info.name.endswith(".utilization"):
            continue
        query = ChartQuery(
            service=service,
            name=info.name,
            start_ns=start_ns,
            end_ns=end_ns,
            step_ns=step_ns,
            environment=environment,
            kind=info.kind,
            unit=info.unit,
            is_survey=True,
            accepts=accepts,
        )
        try:
            chart = await metrics.chart(query)
        except InvalidQueryError:
            chart, result["complete"] = None, False
        changes = _metric_changes(query, chart, periods) if chart else ()
        best = max(changes, key=lambda e: (e["score"], e["during"]), default=None)
        # SDKs export some measurements under both an old and a new name.
        if best and not any(_is_alias(best, each) for each in result["metrics"]):
            best["values"] = best["values"] if series["values"] else []
            result["metrics"].append(best)


def _is_alias(one: MetricChange, other: MetricChange) -> bool:
    pairs = (one["before"], other["before"]), (one["during"], other["during"])
    return all(a and math.isclose(a, b, rel_tol=0.01) for a, b in pairs)


def _metric_changes(
    query: ChartQuery, chart: Chart, periods: Periods
) -> Iterator[MetricChange]:
    statistic = "rate" if chart.kind == "counter" else "avg"
    columns = zip(*(group.labels for group in chart.groups), strict=True)
    varying = [at for at, texts in enumerate(columns) if len(set(texts)) > 1]
    lines = np.array([group.values[statistic] for group in chart.groups])
    if chart.kind in ("counter", "up_down_counter"):
        # An export may omit the parts of a sum that are 0, such as blocked threads.
        lines[np.isnan(lines) & np.isfinite(lines).any(axis=0)] = 0
    for group, line in zip(chart.groups, lines.tolist(), strict=True):
        values = [v if math.isfinite(v) else None for v in line]
        starts = range(query.start_ns, query.end_ns, query.step_ns)
        steps = [(at, v) for at, v in zip(starts, values, strict=True) if v is not None]
        before = [v for at, v in steps if periods.is_baseline(at, at + query.step_ns)]
        start_ns, end_ns = periods.during
        during = [v for at, v in steps if start_ns <= at + query.step_ns // 2 <= end_ns]
        if len(before) < _MIN_BASELINE_STEPS or not during:
            continue
        usual, now = median(before), median(during)
        low, high, size = min(before), max(before), max(abs(usual), abs(now))
        distance = max(low - now, now - high)
        if distance > (high - low) / 2 and abs(now - usual) >= size * _MIN_SHIFT_RATIO:
            labels = ((chart.keys[at], group.labels[at]) for at in varying)
            yield {
                "service": query.service,
                "name": query.name,
                "kind": chart.kind,
                "unit": chart.unit,
                "statistic": statistic,
                "attributes": {key: text for key, text in labels if text is not None},
                "before": usual,
                "during": now,
                "score": distance / size,
                "values": values,
            }
