"""Summaries of the log records of severity ERROR or higher, by service and template."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

import numpy as np

from zerostate.errors import QueryDeadlineError
from zerostate.stack.comparison.log_changes import message_in
from zerostate.stack.error_groups.messages import exception_of
from zerostate.stack.otlp.log_model import SEVERITY_NUMBERS
from zerostate.stack.selection.fitting import fitting_pages
from zerostate.stack.store import LogQuery, LogReader
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.model.logs import StoredLog
from zerostate.trace_analysis.error_groups.fingerprint import normalise_message
from zerostate.trace_analysis.incidents.detector.records import Change, History
from zerostate.trace_analysis.incidents.episodes.episode import Episode, Example
from zerostate.trace_analysis.incidents.episodes.named_callees import with_named_callees
from zerostate.trace_analysis.incidents.episodes.without_spans import (
    episode_without_spans,
)
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.summaries import (
    CELL,
    Summary,
    merge_cells,
)
from zerostate.trace_analysis.incidents.reasons.logs import logged_exception
from zerostate.trace_analysis.incidents.shared.thresholds import STEP_S
from zerostate.trace_analysis.reading.columns.arrays import encode
from zerostate.trace_analysis.reading.origin import Origin
from zerostate.units import NS_PER_S

_MAX_RECORDS: Final = 2_000
"""The records that are read at a time. Those of a busier minute are extrapolated."""

_MAX_SERVICES: Final = 300
"""In a busier minute, the records of up to this many services are read separately."""

_MAX_EXAMPLES: Final = 50

_ERRORS: Final = LogQuery(severity_min=SEVERITY_NUMBERS["ERROR"], limit=_MAX_RECORDS)


def _query(first: int, last: int) -> LogQuery:
    return replace(
        _ERRORS, start_ns=first * MINUTE_NS, end_ns=(last + 1) * MINUTE_NS - 1
    )


def _batches(minutes: Sequence[int], counts: Mapping[int, int]) -> Iterator[list[int]]:
    batch: list[int] = []
    wanted, total = set(minutes), 0
    for minute in sorted(counts.keys() | wanted):
        count = counts.get(minute, 0)
        if batch and (minute not in wanted or total + count > _MAX_RECORDS):
            yield batch
            batch, total = [], 0
        if minute in wanted:
            batch.append(minute)
            total += count
    if batch:
        yield batch


async def summarise_errors(
    logs: LogReader, minutes: Sequence[int], counts: Mapping[int, int]
) -> dict[int, Summary]:
    """Return the summary of each of the minutes, given the records in each minute."""
    summaries = dict.fromkeys(minutes, Summary())
    for batch in _batches(minutes, counts):
        query = _query(batch[0], batch[-1])
        parts = [query]
        if counts.get(batch[0], 0) > _MAX_RECORDS:
            # The newest records may all be those of one noisy service.
            services = await logs.services()
            parts = [replace(query, service=each) for each in services[:_MAX_SERVICES]]
            parts = parts if len(services) <= _MAX_SERVICES else [query]
        summary = Summary.join([await _summarise(logs, each) for each in parts])
        summaries |= {n: each for n, each in summary.split(60) if n in summaries}
    return summaries


async def _summarise(logs: LogReader, query: LogQuery) -> Summary:
    series: dict[Series, int] = {}
    codes: list[int] = []
    starts_s: list[float] = []
    async for page in fitting_pages(logs, query):
        if page.is_partial:
            raise QueryDeadlineError("reading the log records timed out")
        codes += encode(map(_series, page.logs), series).tolist()
        starts_s += [each.record.time_ns / NS_PER_S for each in page.logs]
    cells = np.zeros(len(codes), CELL)
    cells["series"], cells["start_s"] = codes, starts_s
    cells["count"] = cells["weight"] = 1
    if len(codes) == _MAX_RECORDS:
        volume = await logs.volume(query, MINUTE_NS)
        total = sum(sum(each.values()) for each in volume.values())
        cells["weight"] = max(1, total / _MAX_RECORDS)
    return Summary(list(series), merge_cells(cells, STEP_S))


async def log_episode(
    logs: LogReader | None, change: Change, history: History
) -> Episode:
    """Describe a change of `Signal.LOG`, with the span, exception and callees of its first records."""
    minute, series = int(change.start_s // 60), change.track.series
    query = replace(_query(minute, minute + 1), oldest_first=True)
    own: list[StoredLog] = []
    if logs:
        async for page in fitting_pages(logs, query):
            own += [each for each in page.logs if _series(each) == series]
            del own[_MAX_EXAMPLES:]
    examples = [
        Example(each.reading.trace_id.hex(), each.reading.span_id.hex())
        for each in own
        if each.reading.span_id
    ]
    name = own[0].origin.service_name if own else ""
    reasons = logged_exception(change, list(map(exception_of, own)), name)
    episode = episode_without_spans(change, next(iter(examples), None))
    # Frameworks log a fixed message, and leave the address to the exception.
    texts = [" ".join((message_in(e).text, *exception_of(e)[:2])) for e in own]
    episode = await asyncio.to_thread(with_named_callees, episode, texts, history)
    return replace(episode, reasons=tuple(reasons))


def _series(log: StoredLog) -> Series:
    origin = Origin.of(log.origin.service_name, dict(log.origin.resource.attributes))
    name, text = origin.service, message_in(log).text
    return Series(
        origin.environment, name, normalise_message(text), Signal.LOG, name, name
    )
