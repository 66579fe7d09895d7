"""The users and tenants of the requests that an incident affected.

They are read from the spans whenever they are requested, so the counts and lists shrink when spans
expire or are deleted. An id is stored with an incident only if a reason names it. Such a reason
outlives the expiry of its spans, but not their deletion.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from math import ceil, floor
from time import monotonic
from typing import Final, NamedTuple, final

from zerostate.stack.incidents import schemas
from zerostate.stack.selection.incident_queries import ID_MARGIN_S, in_traces
from zerostate.stack.store import Reader, StoredSpan, TraceQuery
from zerostate.stack.store.aggregates.failure_shapes import MAX_USER_CHARS
from zerostate.stack.store.context.omissions import report_omission
from zerostate.stack.store.context.result_memory import ResultTooLargeError, attempt
from zerostate.stack.store.model.attribute_text import canonical_value
from zerostate.stack.traceql.constants import MAX_INTEGER
from zerostate.stack.traceql.parser import condition_of
from zerostate.stack.traceql.syntax import Filter, Scope
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.reading.identities import (
    IDENTIFYING_KEYS,
    Identified,
    identities_by_trace,
)
from zerostate.trace_analysis.reading.query_text import field_of, has_any, quoted
from zerostate.trace_analysis.reading.tables.conventions import TENANT, USER
from zerostate.units import NS_PER_S

MAX_LISTED: Final = 10

MAX_TRACES: Final = 2_000
"""The traces that are read for one incident, in four queries."""

_BATCH_TRACES: Final = 500

_BATCH_SPANS: Final = 10 * _BATCH_TRACES
"""A program that copies baggage to attributes has an id on every span."""

_TIMEOUT_S: Final = 5
"""The time for all incidents of a response or a notification."""

_INTEGER: Final = re.compile("[1-9][0-9]*")


class _Requests(NamedTuple):
    """The affected and the failed user requests in each trace, by the lower half of its id."""

    affected: Counter[int]
    failed: Counter[int]


@final
class AffectedUsersReader:
    """The reader for one response, whose incidents share a timeout."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._deadline_s = monotonic() + _TIMEOUT_S
        self._keys: list[str] | None = None

    async def read(self, incident: Incident, end_s: float) -> schemas.Affected | None:
        """Return who was affected until `end_s`, or None if no span identifies anyone.

        Raises:
            StoreUnavailableError: The spans cannot be read.
        """
        requests = _requests_of(incident)
        if not (requests.affected and (keys := await self._stored_keys())):
            return None
        range_s = (
            max(0, floor(incident.start_s - ID_MARGIN_S)),
            ceil(end_s + ID_MARGIN_S),
        )
        traces, spans, is_complete = list(requests.affected)[:MAX_TRACES], [], True
        for at in range(0, len(traces), _BATCH_TRACES):
            condition = (
                f"{has_any(*keys)} && {in_traces(traces[at : at + _BATCH_TRACES])}"
            )
            found, has_all = await self._spans(condition, range_s)
            spans += found
            is_complete &= has_all
        total, _ = incident.requests
        exact_total = total if is_complete and not incident.is_estimate else None
        users = _count(spans, USER, requests, exact_total)
        tenants = _count(spans, TENANT, requests, exact_total)
        if not (users or tenants):
            return None
        affected = schemas.Affected(
            summary=_summary({"user": users, "tenant": tenants}),
            startUnixSeconds=range_s[0],
            endUnixSeconds=range_s[1],
        )
        if users:
            affected["users"] = users
        if tenants:
            affected["tenants"] = tenants
        return affected

    async def _stored_keys(self) -> list[str]:
        """Return the identifying attributes that the store may have, so that none are searched in vain."""
        if self._keys is None:
            stored = await self._reader.attributes()
            names = {each.name for each in stored if each.scope is Scope.SPAN}
            is_truncated = "attributes" in await self._reader.truncated_listings()
            self._keys = [e for e in (*USER, *TENANT) if is_truncated or e in names]
        return self._keys

    async def _spans(
        self, condition: str, range_s: tuple[int, int]
    ) -> tuple[list[Identified], bool]:
        """Return the ids on the matching spans, and whether all of them were read."""
        if (timeout_s := self._deadline_s - monotonic()) <= 0:
            _report_omission()
            return [], False
        query = TraceQuery(
            traceql=Filter(condition_of(condition)),
            start_min_ns=range_s[0] * NS_PER_S,
            start_max_ns=range_s[1] * NS_PER_S,
            limit=_BATCH_SPANS,
            timeout_s=timeout_s,
        )
        try:
            with attempt(keep=False):
                page = await self._reader.find_spans(query)
                found = list(map(_identified, page.spans))
        except ResultTooLargeError:
            _report_omission()
            return [], False
        if page.is_partial:
            _report_omission()
        return found, not page.is_partial and len(found) < query.limit


def _summary(groups: Mapping[str, schemas.AffectedGroup | None]) -> str:
    """Return a sentence with the counts, and without any id."""
    counts = [
        f"{'' if each['precision'] == 'exact' else 'at least '}{each['count']:,}"
        f" {noun}{'' if each['count'] == 1 else 's'}"
        for noun, each in groups.items()
        if each
    ]
    return f"It affected {' and '.join(counts)}."


def _report_omission() -> None:
    report_omission(
        "affected users", "some affected users were not counted; narrow the time range"
    )


def _requests_of(incident: Incident) -> _Requests:
    by_operation = defaultdict[tuple[str, str], _Requests](
        lambda: _Requests(Counter(), Counter())
    )
    for impact in (each for own in incident.counted for each in own.operations):
        if impact.is_entry:
            # Episodes may overlap, and the failed traces are listed separately.
            affected, failed = by_operation[impact.service, impact.operation]
            failed |= Counter(impact.failed_traces)
            affected |= Counter(impact.traces) | failed
    requests = _Requests(Counter(), Counter())
    for each in by_operation.values():
        requests.affected.update(each.affected)
        requests.failed.update(each.failed)
    return requests


def _identified(row: StoredSpan) -> Identified:
    ids = {}
    for key, recorded in row.span.attributes:
        if key in IDENTIFYING_KEYS:
            value = canonical_value(recorded, is_stringified=row.origin.is_stringified)
            if type(value) in (str, int) and len(str(value)) <= MAX_USER_CHARS:
                ids[key] = str(value)
    trace = int.from_bytes(row.span.trace_id[-8:])
    return Identified(trace, row.span.start_ns, row.origin.service_name, ids)


def _count(
    spans: Sequence[Identified],
    keys: Sequence[str],
    requests: _Requests,
    total: int | None,
) -> schemas.AffectedGroup | None:
    """Count the values of one of `keys`. The count is exact if all `total` requests have one."""
    key, values = identities_by_trace(spans, keys)
    if not values:
        return None
    affected = _by_value(requests.affected, values)
    failed = _by_value(requests.failed, values)
    ranked = sorted(affected, key=lambda each: (-affected[each], -failed[each], each))
    is_exact = affected.total() == requests.affected.total() == total
    return {
        "count": len(ranked),
        "precision": "exact" if is_exact else "lower_bound",
        "attribute": key,
        "identifiedRequests": affected.total(),
        "mostAffected": [
            {
                "id": each,
                "affected": affected[each],
                "failed": failed[each],
                "traces": _query(key, each),
            }
            for each in ranked[:MAX_LISTED]
        ],
    }


def _by_value(counts: Counter[int], values: Mapping[int, str]) -> Counter[str]:
    totals = Counter[str]()
    for trace, value in values.items():
        totals[value] += counts[trace]
    return totals


def _query(key: str, value: str) -> str:
    """Return the query for the traces of an id, which may be recorded as a string or an integer."""
    is_integer = _INTEGER.fullmatch(value) and int(value) <= MAX_INTEGER
    literals = [quoted(value), value] if is_integer else [quoted(value)]
    return f"{{ {' || '.join(f'{field_of(key)} = {each}' for each in literals)} }}"
