"""The causes of the difference between two sets of stored spans, from a sample of each."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple

from zerostate.errors import QueryDeadlineError, StoreUnavailableError
from zerostate.stack.comparison.evidence import EvidenceReader, reason_json
from zerostate.stack.comparison.operation_changes import Pairs
from zerostate.stack.comparison.recounts import Members, recounted
from zerostate.stack.comparison.schemas import ComparedCause
from zerostate.stack.otlp import ValueMap
from zerostate.stack.otlp.log_model import SEVERITY_NUMBERS
from zerostate.stack.selection.fitting import fitting_records, within_budget
from zerostate.stack.selection.span_set import SpanSet
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store import LogQuery, LogReader, Reader
from zerostate.stack.store.capabilities.analysis import TraceSize
from zerostate.stack.store.capabilities.span_samples import BUCKETS
from zerostate.stack.store.metrics.store import MetricStore
from zerostate.stack.store.model.attribute_text import attribute_text
from zerostate.stack.traceql.syntax import Filter
from zerostate.trace_analysis.incidents.attribution import (
    Attribution,
    attribute,
    cause_shown_by,
)
from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.contrast import MIN_CAUSE_EVIDENCE
from zerostate.trace_analysis.incidents.measure.log_templates import Log
from zerostate.trace_analysis.incidents.measure.saturation import ComparedRanges
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared.facts import seconds
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.trace_analysis.reading.columns.spans import Spans, keys_of
from zerostate.units import NS_PER_S

MAX_SAMPLED_SPANS: Final = 50_000
MAX_LOGS: Final = 10_000
_MAX_TRACES: Final = 500


class Causes(NamedTuple):
    causes: list[ComparedCause]
    summary: str


async def find_causes(
    reader: Reader,
    stores: tuple[LogReader | None, MetricStore | None],
    sets: tuple[SpanSet, SpanSet],
    pairs: Pairs,
) -> Causes:
    """Explain what makes the selected spans worse, or else better, than the baseline.

    Only the spans of a set and their descendants are considered. The summary takes an
    operation's figures from `pairs`, which cover all spans.
    """
    (selection, baseline), (logs, _) = sets, stores
    (now, before), members = await _samples(reader, sets)
    records = await _logs(logs, selection.times)
    if selection.times == baseline.times:
        both = records, records
    else:
        both = records, await _logs(logs, baseline.times)

    def rank() -> list[Attribution]:
        with CPU_LIMITER:
            return attribute(now, before, both)

    worse = await asyncio.to_thread(rank)
    causes = list(map(_json, worse))
    if not _is_certain(worse):
        return Causes(causes, await asyncio.to_thread(_improvement, now, before, pairs))
    evidence = EvidenceReader(reader.analysis, *stores)
    with suppress(StoreUnavailableError, QueryDeadlineError):
        reasons = await _reasons(evidence, worse[0], sets)
        if named := cause_shown_by(reasons, worse[0]):
            worse[0] = worse[0]._replace(cause=named)
            causes = [_json(worse[0]), *(e for e in causes if e["name"] != named.name)]
        causes[0]["reasons"] = [
            reason_json(await recounted(reader, each, members)) for each in reasons
        ]
    return Causes(causes, _regression(_exact(worse[0], pairs)))


def _is_certain(ranked: list[Attribution]) -> bool:
    return bool(ranked) and ranked[0].evidence >= MIN_CAUSE_EVIDENCE


async def _reasons(
    evidence: EvidenceReader, cause: Attribution, sets: tuple[SpanSet, SpanSet]
) -> list[Reason]:
    """Examine the first cause with the sources of an incident."""
    if cause.context is None:
        return []
    now_s, before_s = (
        (each.times[0] / NS_PER_S, each.times[1] / NS_PER_S) for each in sets
    )
    context = replace(cause.context, ranges=ComparedRanges(now_s, before_s))
    if now_s == before_s:
        # Logs and metrics cannot be divided between two sets of the same time.
        return await evidence.without_signals().reasons(context)
    services = {each.name for each in context.origins}
    meters = await evidence.meters(services, before_s, now_s)
    return await evidence.reasons(replace(context, meters=meters))


async def _samples(
    reader: Reader, sets: tuple[SpanSet, SpanSet]
) -> tuple[list[Spans], list[Members]]:
    """Return a sample of each set's spans with their descendants, and their traces if known."""
    if all(each.spans == Filter(None) for each in sets):
        return [await _whole_traces(reader, each) for each in sets], []
    found = [await each.sampled_ids(reader) for each in sets]
    matches = [ids for ids, _ in found]
    # One read for both sets, which are usually stored together.
    chosen = await _fitting_traces(reader, *matches)
    traces = await reader.samples.of_traces(list(chosen[0] | chosen[1]))
    samples, members = [], []
    for each, (ids, has_all), own in zip(sets, found, chosen, strict=True):
        keys = [key for key in ids if key[0] in own]
        samples.append(await asyncio.to_thread(traces.below, keys_of(keys)))
        is_sample = not has_all or len(keys) < len(ids)
        members.append(Members([key[0] for key in keys], each.times, is_sample))
    return samples, members


async def _whole_traces(reader: Reader, spans: SpanSet) -> Spans:
    samples = reader.samples
    if spans.sample:
        ids, _ = await spans.sampled_ids(reader)
        [chosen] = await _fitting_traces(reader, ids)
        return await samples.of_traces(list(chosen))
    buckets = BUCKETS >> (spans.size // MAX_SAMPLED_SPANS).bit_length()
    return await samples.of_range(spans.times[0], spans.times[1] - 1, max(1, buckets))


async def _fitting_traces(
    reader: Reader, *matches: list[tuple[bytes, bytes]]
) -> list[dict[bytes, TraceSize]]:
    """Return the first traces of each list of matches, within the limits of a sample."""
    trace_ids = [
        list(dict.fromkeys(key for key, _ in ids))[:_MAX_TRACES] for ids in matches
    ]
    distinct = list({key for own in trace_ids for key in own})
    sizes = await reader.analysis.sizes(distinct)
    return [within_budget(own, sizes, MAX_SAMPLED_SPANS) for own in trace_ids]


async def _logs(logs: LogReader | None, times: tuple[int, int]) -> list[Log]:
    """Return the newest records of a range. Without them, the spans still have a cause."""
    if logs is not None:
        with suppress(StoreUnavailableError, QueryDeadlineError):
            query = LogQuery(start_ns=times[0], end_ns=times[1], limit=MAX_LOGS)
            return [
                (
                    log.reading.trace_id,
                    log.reading.span_id,
                    attribute_text(log.record.body),
                    log.reading.severity >= SEVERITY_NUMBERS["WARN"],
                )
                for log in await fitting_records(logs, query)
                if log.reading.span_id and isinstance(log.record.body, str | ValueMap)
            ]
    return []


def _exact(each: Attribution, pairs: Pairs) -> Attribution:
    if each.effect is None or (pair := pairs.get(each.series[1:3])) is None:
        return each
    is_failing = each.effect is Effect.FAILING
    before, after = (calls.error_ratio if is_failing else calls.p50_s for calls in pair)
    return each._replace(before=before, after=after)


def _json(each: Attribution) -> ComparedCause:
    return {
        "name": each.cause.name,
        "kind": each.cause.kind,
        "evidence": each.cause.evidence,
        "service": each.series.service,
        "operation": each.series.operation,
        "example": {"traceId": each.example.trace_id, "spanId": each.example.span_id},
    }


def _figures(each: Attribution, before: float, after: float) -> str:
    if each.effect is Effect.FAILING:
        return f"{before:.1%} → {after:.1%}"
    return f"median {seconds(before)} → {seconds(after)}"


def _regression(each: Attribution) -> str:
    cause = f"likely cause is {each.cause.name}: {each.cause.evidence}."
    is_failing = each.effect is Effect.FAILING
    # A queue, or a change of a few requests, leaves the operation's figure as it was.
    if each.after <= each.before * 1.1 or each.series.signal is Signal.QUEUE:
        return f"The {cause}"
    verb = "fails more often" if is_failing else "is slower"
    subject = f"{readable_name(each.series.operation)} in {each.series.service}"
    text = f"{subject} {verb}: {_figures(each, each.before, each.after)}"
    if each.series.signal is not Signal.OWN:
        return f"{text}; the {cause}"
    if is_failing:
        return f"{text}."
    own = " → ".join(map(seconds, (each.usual_s, each.usual_s + each.added_s)))
    inner = (
        ""
        if each.step == each.series.operation
        else f", mostly in {readable_name(each.step)}"
    )
    return f"{text}; its median self time is about {own}{inner}."


def _improvement(now: Spans, before: Spans, pairs: Pairs) -> str:
    with CPU_LIMITER:
        better = attribute(before, now)
    if not _is_certain(better):
        return ""
    each = _exact(better[0], {key: (new, old) for key, (old, new) in pairs.items()})
    if each.after <= each.before:
        return ""
    verb = "fails less often" if each.effect is Effect.FAILING else "is faster"
    subject = f"{readable_name(each.series.operation)} in {each.series.service}"
    return f"{subject} {verb}: {_figures(each, each.after, each.before)}."
