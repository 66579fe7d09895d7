"""The log records that explain failed requests which have no exception."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final, final

from zerostate.stack.otlp import Attributes, ValueMap
from zerostate.stack.otlp.log_model import SEVERITY_NUMBERS
from zerostate.stack.selection.fitting import fitting_records
from zerostate.stack.store import LogQuery, LogReader, StoredLog, StoredSpan
from zerostate.stack.store.model.attribute_text import attribute_text
from zerostate.stack.store.model.records import END_OF_TIME_NS
from zerostate.trace_analysis.error_groups.fingerprint import LIBRARY_FILE
from zerostate.trace_analysis.error_groups.stack_traces import Frame
from zerostate.trace_analysis.reading.error_records import exception_of
from zerostate.trace_analysis.reading.source_lines import frame_of
from zerostate.trace_analysis.timing.clock_skew import MIN_SKEW_NS
from zerostate.units import NS_PER_S

_STEP_NS: Final = 600 * NS_PER_S
"""The records of a service are read for this long at once, which saves a query for each trace."""

_OVERLAP_NS: Final = 60 * NS_PER_S
"""Covers the requests that end in the next step."""

_MAX_RECORDS: Final = 200
"""If a step has more, those of each trace are read instead."""

_MARGIN_NS: Final = NS_PER_S
"""A framework may log an error just after it has ended the span."""


@final
class ErrorRecords:
    """Finds records at level ERROR, and caches them until `forget` is called."""

    def __init__(self, logs: LogReader | None) -> None:
        self._logs = logs
        self._steps: dict[tuple[str, int], Sequence[StoredLog]] = {}

    def forget(self) -> None:
        self._steps = {}

    async def exception_in(self, failed: StoredSpan) -> Attributes:
        """Return the first error that a span's service logged in its trace meanwhile, as an exception."""
        span = failed.span
        times_ns = range(span.start_ns - MIN_SKEW_NS, span.end_ns + _MARGIN_NS)
        for log in await self._candidates(
            failed.origin.service_name, span.trace_id, times_ns
        ):
            record = log.record
            if log.reading.trace_id == span.trace_id and record.time_ns in times_ns:
                is_message = isinstance(record.body, str | ValueMap)
                body = attribute_text(record.body) if is_message else ""
                return exception_of(body, dict(record.attributes))
        return ()

    async def _candidates(
        self, service: str, trace_id: bytes, times_ns: range
    ) -> Sequence[StoredLog]:
        if self._logs is None:
            return ()
        query = LogQuery(
            service=service,
            severity_min=SEVERITY_NUMBERS["ERROR"],
            limit=_MAX_RECORDS,
            oldest_first=True,
        )
        start_ns = max(0, times_ns.start) // _STEP_NS * _STEP_NS
        end_ns = min(start_ns + _STEP_NS + _OVERLAP_NS, END_OF_TIME_NS)
        if times_ns.stop <= end_ns:
            if (records := self._steps.get((service, start_ns))) is None:
                step = replace(query, start_ns=start_ns, end_ns=end_ns)
                records = await fitting_records(self._logs, step)
                self._steps[service, start_ns] = records
            if len(records) < _MAX_RECORDS:
                return records
        return await fitting_records(self._logs, replace(query, trace_id=trace_id))


def logging_frames(exception: Mapping[str, object]) -> list[Frame]:
    """Return the line of the application that logged an error, if it is known."""
    file, line, function = frame_of(exception)
    if not file or LIBRARY_FILE.search(file):
        return []
    return [Frame(file, function, int(line[:9]) if line.isdecimal() else 0)]
