"""The rate of each kind of log record during a fault and before it."""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Sequence
from dataclasses import replace
from typing import Final, NamedTuple, TypeAlias

from zerostate._base.caches import LruCache
from zerostate.stack.error_groups.messages import exception_of
from zerostate.stack.otlp.log_model import SEVERITY_NUMBERS
from zerostate.stack.selection.fitting import fitting_page
from zerostate.stack.store import LogPage, LogQuery, LogReader, StoredLog
from zerostate.stack.store.context.result_memory import attempt
from zerostate.stack.store.metrics.charts import is_selected
from zerostate.stack.store.model.attribute_text import attribute_text
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.error_groups.fingerprint import normalise_message
from zerostate.trace_analysis.incidents.measure import selectors
from zerostate.trace_analysis.incidents.measure.statistics import rate_evidence
from zerostate.trace_analysis.incidents.reasons.context import LogPattern
from zerostate.trace_analysis.incidents.reasons.logs import search_words
from zerostate.trace_analysis.reading.log_messages import Message, message_of
from zerostate.trace_analysis.reading.origin import ORIGIN_KEYS, Origin
from zerostate.trace_analysis.reading.tables import conventions
from zerostate.units import NS_PER_S

MAX_RECORDS: Final = 2_000
"""Per service, period and severity class. Beyond it, rates cover the time nearest the start."""

PLACE_KEYS: Final = (*ORIGIN_KEYS["instance"], *ORIGIN_KEYS["host"], "container.id")
"""The resource attributes by which telemetry without a service is joined to spans."""

Period: TypeAlias = tuple[int, int]


class Periods(NamedTuple):
    """The times to compare. Earlier incidents are `excluded` from the baseline."""

    before: Period
    during: Period
    excluded: Sequence[Period] = ()

    def is_baseline(self, start_ns: int, end_ns: int) -> bool:
        return self.before[0] <= start_ns <= end_ns <= self.before[1] and not any(
            start_ns < last and first < end_ns for first, last in self.excluded
        )

    def baseline_ns(self, from_ns: int) -> int:
        """Return the length of the baseline after a time."""
        length_ns, at_ns = 0, max(from_ns, self.before[0])
        for first, last in [*sorted(self.excluded), (self.before[1], 0)]:
            length_ns += max(0, first - at_ns)
            at_ns = max(at_ns, last)
        return length_ns


class Scope(NamedTuple):
    """The records to compare: a query, a further test, and the name to report them under.

    Attributes:
        variant: Distinguishes the tests of scopes with the same name.
    """

    name: str
    query: LogQuery
    accepts: Callable[[StoredLog], bool]
    variant: Hashable = None

    @classmethod
    def of_service(cls, name: str, environment: str) -> "Scope":
        def accepts(log: StoredLog) -> bool:
            service = Service.of(log.origin.resource)
            return is_selected(service, name, service.environment and environment)

        # Logs are stored by plain name.
        return cls(
            name, LogQuery(service=None if "/" in name else name), accepts, environment
        )

    @classmethod
    def of_places(cls, places: Collection[str]) -> "Scope":
        """Select the records without a service that name one of the pods or hosts."""

        def accepts(log: StoredLog) -> bool:
            resource = dict(log.origin.resource.attributes)
            # A pod's record also names its node, which it shares with others.
            keys = conventions.OBJECT_NAME, *PLACE_KEYS
            return conventions.first_text(resource, *keys) in places

        name = conventions.UNKNOWN_SERVICE
        return cls(name, LogQuery(service=name), accepts, frozenset(places))


def places_of(origins: Sequence[Origin]) -> set[str]:
    return {name for e in origins for name in (e.instance, e.process, e.host) if name}


class Baseline(NamedTuple):
    """The records before a fault, by template and exception type.

    Attributes:
        cut_ns: The time of the oldest one, if earlier records were not read.
    """

    counts: dict[tuple[str, str], int]
    examples: dict[tuple[str, str], tuple[StoredLog, Message]]
    cut_ns: int | None


Baselines: TypeAlias = LruCache[Hashable, Baseline]


async def log_changes(
    logs: LogReader, scope: Scope, periods: Periods, cache: Baselines | None = None
) -> tuple[list[LogPattern], bool]:
    """Compare the records by template, and return whether the comparison is complete.

    With a `cache`, the baseline is read again only if its number of records has changed.
    """
    found: dict[object, LogPattern] = {}
    is_complete = True
    (first_ns, last_ns), (start_ns, end_ns) = periods.before, periods.during
    last_ns = max(first_ns, last_ns - 1)
    count = await count_records(logs, first_ns, last_ns) if cache else None
    # Warnings are read separately, so that a flood of other records cannot hide them.
    for severity in (SEVERITY_NUMBERS["WARN"], 0):
        query = replace(scope.query, severity_min=severity, limit=MAX_RECORDS)
        before = replace(query, start_ns=first_ns, end_ns=last_ns)
        during = replace(query, start_ns=start_ns, end_ns=end_ns, oldest_first=True)
        key = scope.name, scope.variant, before, count, *periods.excluded
        baseline = cache.get(key) if cache else None
        if baseline is None:
            baseline = await _baseline(logs, scope, periods, before)
            if cache and baseline:
                cache.put(key, baseline)
        with attempt(keep=False):
            later = await fitting_page(logs, during)
        if baseline is None or later.is_partial:
            is_complete = False
            continue
        for each in await asyncio.to_thread(
            _compare, scope, periods, baseline, later, severity
        ):
            found.setdefault(
                each.key, each._replace(is_warning=each.is_warning or severity > 0)
            )
    return list(found.values()), is_complete


async def count_records(logs: LogReader, first_ns: int, last_ns: int) -> int:
    query = LogQuery(start_ns=first_ns, end_ns=last_ns)
    counts = await logs.volume(query, last_ns - first_ns + 1)
    return sum(sum(each.values()) for each in counts.values())


async def _baseline(
    logs: LogReader, scope: Scope, periods: Periods, query: LogQuery
) -> Baseline | None:
    """Return None if the search timed out."""
    with attempt(keep=False):
        page = await fitting_page(logs, query)
    if page.is_partial:
        return None
    baseline = Baseline({}, {}, page.after[0] if page.after else None)
    for key, records in (await asyncio.to_thread(_by_template, page, scope)).items():
        times_ns = (log.record.time_ns for log, _ in records)
        baseline.counts[key] = sum(periods.is_baseline(at, at) for at in times_ns)
        baseline.examples[key] = records[0]
    return baseline


def _compare(
    scope: Scope, periods: Periods, before: Baseline, later: LogPage, severity: int
) -> list[LogPattern]:
    first_ns = periods.before[0] if before.cut_ns is None else before.cut_ns
    end_ns = later.after[0] if later.after else periods.during[1]
    lengths_s = (
        (end_ns - periods.during[0]) / NS_PER_S,
        periods.baseline_ns(first_ns) / NS_PER_S,
    )
    during = _by_template(later, scope)
    changes = []
    for key in sorted(before.counts.keys() | during.keys()):
        template, _ = key
        usual = before.counts.get(key, 0)
        records = [log for log, _ in during[key]]
        log, message = during[key][0] if records else before.examples[key]
        attributes = dict(log.record.attributes)
        resources = {id(e.origin): e.origin.resource for e, _ in during[key]}
        shared = selectors.shared_attributes(
            selectors.identity_of(dict(each.attributes)) for each in resources.values()
        )
        changes.append(
            LogPattern(
                service=scope.name,
                template=template,
                example=message.text,
                words=search_words(template, _body_of(log)),
                is_warning=message.severity >= SEVERITY_NUMBERS["WARN"],
                times_s=[each.record.time_ns / NS_PER_S for each in records],
                traces=[int.from_bytes(each.reading.trace_id[-8:]) for each in records],
                rates=(
                    len(records) / max(lengths_s[0], 1e-9),
                    usual / max(lengths_s[1], 1e-9),
                ),
                usual=usual,
                evidence=rate_evidence((len(records), usual), lengths_s),
                exception=exception_of(log),
                is_event=bool(
                    conventions.first_text(attributes, *conventions.EVENT_REASON)
                ),
                scope=log.reading.logger,
                is_partial=(later.after is not None, before.cut_ns is not None),
                parameters=(
                    ("severity", "warn" if severity else ""),
                    ("attributes", selectors.attribute_filter(shared)),
                ),
            )
        )
    return changes


def message_in(log: StoredLog) -> Message:
    return message_of(_body_of(log))


def _body_of(log: StoredLog) -> str:
    return attribute_text(log.record.body or log.record.event_name)


def _by_template(
    page: LogPage, scope: Scope
) -> defaultdict[tuple[str, str], list[tuple[StoredLog, Message]]]:
    records = defaultdict(list)
    for log in filter(scope.accepts, page.logs):
        message = message_in(log)
        # Frameworks log every exception with the same message.
        records[normalise_message(message.text), exception_of(log)[0]].append(
            (log, message)
        )
    return records
