"""The users and tenants of the requests that an incident affected.

They are read from the spans whenever they are requested, so the counts and lists shrink when spans
expire or are deleted. An id is stored with an incident only if a reason names it. Such a reason
outlives the expiry of its spans, but not their deletion.
"""

import asyncio
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from time import monotonic
from typing import Final, NamedTuple, final

from zerostate.errors import QueryDeadlineError
from zerostate.stack.derived.schemas import Precision
from zerostate.stack.incidents import schemas
from zerostate.stack.selection.incident_queries import in_traces, user_requests
from zerostate.stack.selection.request_queries import span_filter
from zerostate.stack.store import Reader
from zerostate.stack.store.aggregates.failure_shapes import MAX_USER_CHARS
from zerostate.stack.store.capabilities.analysis import SpanRange, TraceValues
from zerostate.stack.store.context.omissions import report_omission
from zerostate.stack.store.context.result_memory import TooManySpansError
from zerostate.stack.traceql.constants import MAX_INTEGER
from zerostate.stack.traceql.parser import condition_of
from zerostate.stack.traceql.syntax import Scope
from zerostate.trace_analysis.incidents.grouping.affected import MAX_TRACES
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.reading.identities import Identified, identities_by_trace
from zerostate.trace_analysis.reading.query_text import any_of, field_of, quoted
from zerostate.trace_analysis.reading.tables.conventions import TENANT, USER
from zerostate.units import NS_PER_S

MAX_LISTED: Final = 10

KEYS_OF_GROUPS: Final = {"users": USER, "tenants": TENANT}

SUMMARY_TIMEOUT_S: Final = 5
"""The time for all incidents of a response or a notification."""

_INTEGER: Final = re.compile("[1-9][0-9]*")

_JSON_ARRAY: Final = re.compile(r'\[["0-9]')
"""ClickHouse stores an array of ids as its JSON text."""

_PREFIXES: Final[Mapping[Precision, str]] = {
    "exact": "",
    "estimated": "about ",
    "lower_bound": "at least ",
}


@dataclass(slots=True)
class Identity:
    """The affected requests of a user or tenant, and the lower halves of their trace ids."""

    value: str
    affected: int = 0
    failed: int = 0
    traces: list[int] = field(default_factory=list)
    failed_traces: list[int] = field(default_factory=list)


class Ranking(NamedTuple):
    """The values of one attribute, with the most affected first."""

    attribute: str
    identities: Sequence[Identity]
    precision: Precision


@final
class AffectedUsers:
    """The `rankings` of one incident, by the names of `KEYS_OF_GROUPS`. Its constructor blocks."""

    def __init__(self, incident: Incident, end_s: float, found: TraceValues) -> None:
        self.is_complete: Final = found.is_complete
        self._range_s = user_requests(incident, end_s).range_s
        self._by_symptom = user_requests(incident, end_s, with_ids=False)
        self.rankings: Final[dict[str, Ranking]] = {}
        for name, keys in KEYS_OF_GROUPS.items():
            key, identities = _identities(found, keys)
            if identities:
                precision = _precision(incident, found, identities)
                self.rankings[name] = Ranking(key, identities, precision)

    def summary(self) -> schemas.Affected:
        counts = [
            f"{_PREFIXES[precision]}{len(own):,} {name if own[1:2] else name[:-1]}"
            for name, (_, own, precision) in self.rankings.items()
        ]
        affected = schemas.Affected(
            summary=f"It affected {' and '.join(counts)}.",
            startUnixSeconds=self._range_s[0],
            endUnixSeconds=self._range_s[1],
        )
        if users := self.rankings.get("users"):
            affected["users"] = self.page(users, slice(MAX_LISTED))
        if tenants := self.rankings.get("tenants"):
            affected["tenants"] = self.page(tenants, slice(MAX_LISTED))
        return affected

    def page(self, ranking: Ranking, part: slice) -> schemas.AffectedGroup:
        key, identities, precision = ranking
        return {
            "count": len(identities),
            "precision": precision,
            "attribute": key,
            "identifiedRequests": sum(each.affected for each in identities),
            "mostAffected": [self._row(key, each) for each in identities[part]],
        }

    def _row(self, key: str, identity: Identity) -> schemas.AffectedIdentity:
        def query(traces: Sequence[int], requests: str) -> str:
            if len(traces) <= MAX_TRACES:
                return span_filter(in_traces(traces))
            # Another span than that of the request may have the id.
            return f"{span_filter(requests)} && {span_filter(_is(key, identity.value))}"

        row = schemas.AffectedIdentity(
            id=identity.value,
            affected=identity.affected,
            failed=identity.failed,
            traces=query(identity.traces, self._by_symptom.affected),
        )
        if identity.failed:
            row["failedTraces"] = query(identity.failed_traces, self._by_symptom.failed)
        return row


@final
class AffectedUsersReader:
    """The reader for one response, whose incidents share a timeout."""

    def __init__(self, reader: Reader, timeout_s: float) -> None:
        self._reader = reader
        self._deadline_s = monotonic() + timeout_s
        self._keys: list[str] | None = None

    async def read(self, incident: Incident, end_s: float) -> AffectedUsers | None:
        """Return who was affected until `end_s`, or None if no span identifies anyone.

        Raises:
            QueryDeadlineError: The query timed out.
            StoreUnavailableError: The spans cannot be read.
            TooManySpansError: The traces exceed the memory for a query.
        """
        affected, failed, (first_s, last_s) = user_requests(incident, end_s)
        if not (affected and (keys := await self._stored_keys())):
            return None
        found = await self._reader.analysis.trace_values(
            SpanRange(condition_of(affected), first_s * NS_PER_S, last_s * NS_PER_S),
            condition_of(failed or "false"),
            keys,
            self._deadline_s - monotonic(),
        )
        users = await asyncio.to_thread(AffectedUsers, incident, end_s, found)
        return users if users.rankings else None

    async def summary(
        self, incident: Incident, end_s: float
    ) -> schemas.Affected | None:
        """Like `read`, but report an omission if the incident is too large for the time left."""
        try:
            users = await self.read(incident, end_s)
        except (QueryDeadlineError, TooManySpansError):
            text = "some affected users were not counted; narrow the time range"
            report_omission("affected users", text)
            return None
        return users.summary() if users else None

    async def _stored_keys(self) -> list[str]:
        """Return the identifying attributes that the store may have, so that none are searched in vain."""
        if self._keys is None:
            stored = await self._reader.attributes()
            names = {each.name for each in stored if each.scope is Scope.SPAN}
            is_truncated = "attributes" in await self._reader.truncated_listings()
            self._keys = [e for e in (*USER, *TENANT) if is_truncated or e in names]
        return self._keys


def _identified(found: TraceValues, keys: Sequence[str]) -> Iterator[Identified]:
    names = ("trace_id", "start_ns", "service", *keys)
    columns = (found.values[name].to_pylist() for name in names)
    for trace_id, start_ns, service, *values in zip(*columns, strict=True):
        ids = {
            key: value
            for key, value in zip(keys, values, strict=True)
            if value and len(value) <= MAX_USER_CHARS and not _JSON_ARRAY.match(value)
        }
        yield Identified(int.from_bytes(trace_id), start_ns, service, ids)


def _identities(found: TraceValues, keys: Sequence[str]) -> tuple[str, list[Identity]]:
    """Return the one of `keys` that identifies the most traces, and its ranked values."""
    stored = [each for each in keys if each in found.values.column_names]
    if not stored:
        return "", []
    key, values = identities_by_trace(_identified(found, stored), stored)
    by_value: dict[str, Identity] = {}
    for trace_id, affected, failed in found.counts:
        if value := values.get(int.from_bytes(trace_id)):
            own = by_value.get(value) or by_value.setdefault(value, Identity(value))
            own.affected += affected
            own.failed += failed
            own.traces.append(int.from_bytes(trace_id[-8:]))
            if failed:
                own.failed_traces.append(own.traces[-1])
    ranked = sorted(by_value.values(), key=lambda e: (-e.affected, -e.failed, e.value))
    return key, ranked


def _precision(
    incident: Incident, found: TraceValues, identities: Sequence[Identity]
) -> Precision:
    """Return whether the query has found just the incident's requests, each with an id."""
    count, (total, _) = sum(each[1] for each in found.counts), incident.requests
    is_sample = not found.is_complete or any(e.is_estimate for e in incident.episodes)
    if is_sample or sum(each.affected for each in identities) < count:
        return "lower_bound"
    if incident.is_estimate or count > total:
        return "estimated"
    return "exact" if count == total else "lower_bound"


def _is(key: str, value: str) -> str:
    """Return the condition for an id, which may be recorded as a string or an integer."""
    is_integer = _INTEGER.fullmatch(value) and int(value) <= MAX_INTEGER
    literals = [quoted(value), value] if is_integer else [quoted(value)]
    return any_of(f"{field_of(key)} = {each}" for each in literals)
