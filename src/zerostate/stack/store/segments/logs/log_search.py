"""Paginated search of log records, newest or oldest first."""

import heapq
import re
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from itertools import takewhile
from json.encoder import encode_basestring
from time import monotonic
from typing import Any, Final, TypeAlias, final

from sqlglot import exp, parse_one, select

from zerostate.errors import QueryDeadlineError
from zerostate.stack.patterns import escape
from zerostate.stack.store.aggregates.exception_shapes import EXCEPTION_KEYS
from zerostate.stack.store.model.json_text import key_text, member_text
from zerostate.stack.store.model.log_patterns import encoded_word_pattern, url_marks
from zerostate.stack.store.model.log_templates import (
    MAX_TEMPLATE_CHARS,
    PLACEHOLDER,
    TOKENS,
)
from zerostate.stack.store.model.logs import (
    LogPage,
    LogQuery,
    StoredLog,
    environment_tags,
    resource_members,
)
from zerostate.stack.store.queries.backend import SPANS
from zerostate.stack.store.queries.expressions import call
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.format.columns import attribute_key
from zerostate.stack.store.segments.format.log_table import lacks_readings
from zerostate.stack.store.segments.format.segment import Segment, trace_fingerprints
from zerostate.stack.store.segments.logs.log_columns import (
    SEVERITY,
    SPAN_ID,
    TRACE_ID,
    groups_with_columns,
    with_columns,
)
from zerostate.stack.store.segments.logs.stored_logs import stored_logs
from zerostate.stack.store.segments.logs.structured_logs import (
    FieldFilter,
    inspect_bodies,
    may_have_object_bodies,
)
from zerostate.stack.store.segments.read.tag_filter import TagFilter
from zerostate.stack.store.segments.read.text_search import (
    attributes_condition,
    contains_any,
)
from zerostate.stack.traceql.tags import TagCondition
from zerostate.trace_analysis.reading.log_exceptions import HAS_EXCEPTION, MIN_SEVERITY
from zerostate.trace_analysis.reading.log_fields import OBJECT_START
from zerostate.trace_analysis.reading.service_names import NAMESPACE_KEY

_GROWTH: Final = 4
"""Factor by which each batch of segments is larger than the previous one."""

_FETCH_GRACE_S: Final = 10.0
"""Grace period for fetching matching records after the deadline."""

_TIME: Final = exp.column("time_ns")
_ROW: Final = "row_in_segment"
_ROW_NUMBER: Final = parse_one("row_number() OVER ()", dialect="duckdb")
"""Increases in order of arrival, which sealing, compaction and DuckDB's scans preserve."""

_BYTES: Final = r"""'\{"\$bytes":"([A-Za-z0-9+/=]*)"\}'"""
_CONTAINS: Final = parse_one(
    f"""
    CASE WHEN body_is_json THEN
        regexp_matches(regexp_replace(body, {_BYTES}, '""', 'g'), :json, 'i')
        OR regexp_matches(array_to_string(list_transform(
            regexp_extract_all(body, {_BYTES}, 1), x -> hex(from_base64(x))
        ), ' '), :text, 'i')
    ELSE regexp_matches(coalesce(nullif(body, ''), event_name), :text, 'i')
        OR (contains(body, '\\') AND contains(body, '"') OR :has_url_marks)
        AND regexp_matches(body, :encoded)
    END
    """,
    dialect="duckdb",
)
"""Searches the displayed message: bytes as hex, and the event name if there is no body.

A regular expression is a third faster than lower-casing each body.
"""

_NAME: Final = f"nullif(regexp_extract(token, '^{PLACEHOLDER}', 1), '')"
_FILLED: Final = parse_one(
    f"""
    CASE WHEN NOT regexp_matches(body, '{OBJECT_START.pattern}') AND NOT body_is_json
        AND contains(body, '{{') AND regexp_matches(body, '{PLACEHOLDER}')
        AND length(body) <= {MAX_TEMPLATE_CHARS}
    THEN array_to_string(list_transform(regexp_extract_all(body, '{TOKENS}'), token ->
        left(coalesce(
            CASE ltrim({_NAME}, '@') WHEN '' THEN NULL END,
            json_extract_string(attributes, '/' || {_NAME}),
            json_extract_string(attributes, '/' || ltrim({_NAME}, '@')),
            token
        ), {MAX_TEMPLATE_CHARS})
    ), '') ELSE '' END
    """,
    dialect="duckdb",
)
"""The message of a template; see `log_templates.fill_template`."""

_SPACED_PUNCTUATION: Final = re.compile(r"\s*([\[\]{}:,])\s*")

_Match: TypeAlias = tuple[tuple[int, ...], StoredLog]
"""A record and its sort key: timestamp, observed timestamp, segment and row, each
negated for newest first."""


@final
class LogConditions:
    """The filters of a log query, translated to SQL.

    The SQL may yield false positives for attributes, so rows must also pass `matches_attributes`.
    """

    def __init__(self, query: LogQuery) -> None:
        self._query = query
        self._environments = environment_tags(query)
        self._fields = {tag: FieldFilter(tag) for tag in query.tags}
        self._filters: list[Sequence[TagFilter | FieldFilter]] = [
            (TagFilter(tag), fields) for tag, fields in self._fields.items()
        ]
        """Groups of alternatives."""
        if self._environments:
            self._filters.append(list(map(TagFilter, self._environments)))
        attributes = query.resource.attributes if query.resource else ()
        self._resource_texts = [member_text(*each) for each in attributes]
        """Substrings of the stored resource."""
        self._resource = resource_members(query.resource) if query.resource else None
        self._trace = trace_fingerprints([query.trace_id] if query.trace_id else [])

    def may_match(self, segment: Segment) -> bool:
        """Return False if the metadata of `segment` rules out a match."""
        query, is_read = self._query, not lacks_readings(segment)
        return (
            segment.last_start_ns >= query.start_ns
            and segment.first_start_ns <= query.end_ns
            and (not is_read or bool(segment.may_contain_traces(self._trace).all()))
            and self._may_match_service_and_severity(segment, is_read=is_read)
            and self._may_match_resource(segment)
            and (not query.has_exception or _may_have_exception(segment))
            and all(any(t.may_occur(segment) for t in each) for each in self._filters)
        )

    def groups(
        self, engine: Engine, segments: Sequence[Segment], deadline_s: float
    ) -> Iterator[list[Segment]]:
        """Yield the segments that `may_match`, in groups that one query each can read."""
        if self._query.tags or self._query.has_exception:
            for segment in filter(self.may_match, segments):
                inspect_bodies(engine, segment, deadline_s)
        candidates = list(filter(self.may_match, segments))
        return groups_with_columns(engine, candidates, deadline_s)

    def _may_match_resource(self, segment: Segment) -> bool:
        listing, texts = segment.labels.resources, self._resource_texts
        return not (texts and listing.is_complete) or any(
            all(text in resource for text in texts) for resource in listing.values
        )

    def _may_match_service_and_severity(
        self, segment: Segment, *, is_read: bool
    ) -> bool:
        query, listing = self._query, segment.labels.operations
        # A truncated listing has every service, but not every severity.
        lowest = query.severity_min if listing.is_complete else 0
        return any(
            query.service in (None, service)
            and (entry.kind >= lowest or not (is_read or entry.kind > 0))
            for service, entry in listing.values
        )

    def over(self, segments: Sequence[Segment]) -> exp.Expr:
        query = self._query
        terms: list[exp.Expr] = [
            _TIME.copy().between(exp.convert(query.start_ns), exp.convert(query.end_ns))
        ]
        if query.service is not None:
            terms.append(exp.column("service").eq(query.service))
        if query.severity_min:
            terms.append(SEVERITY.copy() >= query.severity_min)
        for column, value in ((TRACE_ID, query.trace_id), (SPAN_ID, query.span_id)):
            if value:
                raw = exp.func("unhex", exp.convert(value.hex()), dialect="duckdb")
                terms.append(exp.paren(column).eq(raw))
        if query.logger:
            terms.append(_has_logger(query.logger))
        terms += self._resource_terms()
        if query.has_exception:
            terms.append(_has_exception(segments))
        if kind := query.exception_type:
            pattern = f"^{escape(kind)}$"
            terms.append(
                _exception_matches(segments, EXCEPTION_KEYS[:1], pattern, kind)
            )
        if text := query.exception_text:
            pattern = f"(?i){escape(text)}"
            terms.append(_exception_matches(segments, EXCEPTION_KEYS, pattern, text))
        terms += (self._has_word(segments, word) for word in query.words)
        for word in query.excluded_words:
            terms.append(
                exp.not_(call("coalesce", self._has_word(segments, word), exp.false()))
            )
        terms += (
            exp.or_(*(t.condition(segments) for t in each)) for each in self._filters
        )
        return exp.and_(*terms)

    def _resource_terms(self) -> Iterator[exp.Expr]:
        yield from map(_resource_has, self._resource_texts)
        if self._query.lacks_namespace:
            yield _lacks_namespace()

    def _has_word(self, segments: Sequence[Segment], word: str) -> exp.Expr:
        in_message = _mentions(segments, word)
        if not self._query.searches_attributes:
            return in_message
        labels = [segment.labels for segment in segments]
        return exp.or_(in_message, attributes_condition(word, labels))

    def matches_attributes(self, log: StoredLog) -> bool:
        resource = self._resource
        if resource is not None and resource != resource_members(log.origin.resource):
            return False
        in_environment = not self._environments or any(
            _has_attribute(log, tag) for tag in self._environments
        )
        return in_environment and all(
            _has_attribute(log, tag) or fields.accepts(log.record)
            for tag, fields in self._fields.items()
        )


def _has_attribute(log: StoredLog, tag: TagCondition) -> bool:
    owners = log.record, log.origin.resource, log.origin.scope
    return any(tag.accepts_any(owner.attributes) for owner in owners)


def _resource_has(member: str) -> exp.Expr:
    # Without its delimiter, the process id 1 would also match 12.
    texts = (exp.convert(member + delimiter) for delimiter in ",}")
    return exp.or_(*(call("contains", exp.column("resource"), text) for text in texts))


def _lacks_namespace() -> exp.Expr:
    key = exp.convert(f"{key_text(NAMESPACE_KEY)}:")
    has_key = call("contains", exp.column("resource"), key)
    return exp.or_(exp.not_(has_key), _resource_has(member_text(NAMESPACE_KEY, "")))


def _has_logger(name: str) -> exp.Expr:
    # The name is the first member of a scope.
    prefix = exp.convert(f'{{"name":{encode_basestring(name)}')
    logger = exp.column("field_logger")
    has_scope = call("starts_with", exp.column("scope"), prefix)
    return call("coalesce", logger.eq(name), has_scope)


def _mentions(segments: Sequence[Segment], word: str) -> exp.Expr:
    pattern = exp.convert(f"(?i){escape(word)}")
    filled = exp.RegexpLike(this=_filled(segments), expression=pattern)
    return exp.or_(_contains(word), filled)


def _may_have_exception(segment: Segment) -> bool:
    labels = segment.labels
    return _may_have_exception_in_body(segment) or any(
        f"{key}:s" in labels.columns.values or labels.rest_keys.may_contain(key)
        for key in EXCEPTION_KEYS
    )


def _may_have_exception_in_body(segment: Segment) -> bool:
    listing = segment.labels.operations
    return may_have_object_bodies(segment) and (
        lacks_readings(segment)
        or not listing.is_complete
        or any(entry.kind >= MIN_SEVERITY for _, entry in listing.values)
    )


def _has_exception(segments: Sequence[Segment]) -> exp.Expr:
    in_attributes = _has_exception_attribute(segments)
    if not any(map(_may_have_exception_in_body, segments)):
        return in_attributes
    patterns = map(exp.convert, (OBJECT_START.pattern, HAS_EXCEPTION))
    in_body = (call("regexp_matches", exp.column("body"), each) for each in patterns)
    return exp.or_(in_attributes, exp.and_(SEVERITY.copy() >= MIN_SEVERITY, *in_body))


def _has_exception_attribute(segments: Sequence[Segment]) -> exp.Expr:
    terms: list[exp.Expr] = []
    for key in EXCEPTION_KEYS:
        if any(f"{key}:s" in each.labels.columns.values for each in segments):
            terms.append(exp.column(f"{key}:s", quoted=True).neq(""))
        member = exp.convert(f'[{{,]"{escape(key)}":"[^"]')
        terms.append(exp.RegexpLike(this=exp.column("attributes"), expression=member))
    return exp.or_(*terms)


def _exception_matches(
    segments: Sequence[Segment], keys: Sequence[str], pattern: str, word: str
) -> exp.Expr:
    """Return the condition for `pattern` in an exception's attributes, or else `word` in the body."""
    values: list[exp.Expr] = []
    for key in keys:
        if any(f"{key}:s" in each.labels.columns.values for each in segments):
            values.append(exp.column(f"{key}:s", quoted=True))
        pointer = exp.convert(f"/{key}")
        values.append(call("json_extract_string", exp.column("attributes"), pointer))
    matches = (call("regexp_matches", each, exp.convert(pattern)) for each in values)
    case = exp.case().when(_has_exception_attribute(segments), exp.or_(*matches))
    return case.else_(_contains(word))


def _filled(segments: Sequence[Segment]) -> exp.Expr:
    """Return `_FILLED` with a case for each attribute that has a column."""
    texts: dict[str, list[exp.Expr]] = {}
    for name in sorted({name for s in segments for name in s.labels.columns.values}):
        text = exp.cast(exp.column(name, quoted=True), "TEXT")
        texts.setdefault(attribute_key(name).removeprefix("@"), []).append(text)
    filled = _FILLED.copy()
    by_name = next(case for case in filled.find_all(exp.Case) if case.this)
    for key, (first, *others) in texts.items():
        value = exp.Coalesce(this=first, expressions=others)
        by_name.append("ifs", exp.If(this=exp.convert(key), true=value))
    return filled


def _contains(word: str) -> exp.Expr:
    # Structured bodies are stored as compact JSON and displayed with spaces.
    patterns = (
        r"\s*".join(map(escape, filter(None, _SPACED_PUNCTUATION.split(form))))
        for form in dict.fromkeys([word, encode_basestring(word)[1:-1]])
    )
    encoded = encoded_word_pattern(word)
    return exp.replace_placeholders(
        _CONTAINS,
        text=exp.convert(escape(word)),
        json=exp.convert("|".join([*patterns, encoded])),
        encoded=exp.convert(encoded),
        has_url_marks=contains_any(exp.column("body"), url_marks(word)),
    )


@dataclass(frozen=True, slots=True)
class LogSnapshot:
    engine: Engine
    segments: tuple[Segment, ...]


@final
class LogSearch:
    """A top-k search that avoids scanning all segments.

    The first phase reads only timestamps, from as few segments as possible. The second
    fetches the records with those timestamps.
    """

    def __init__(self, snapshot: LogSnapshot, query: LogQuery) -> None:
        self._engine = snapshot.engine
        self._query = query
        self._deadline_s = monotonic() + query.timeout_s
        self._conditions = LogConditions(query)
        self._sign = 1 if query.oldest_first else -1
        self._segments = sorted(
            filter(self._conditions.may_match, snapshot.segments), key=self._first_key
        )
        self._arrival = {segment: n for n, segment in enumerate(snapshot.segments)}
        self._is_partial = False

    def run(self) -> LogPage:
        after, limit = self._query.after, self._query.limit
        logs: list[StoredLog] = []
        while self._segments:
            skip = after[1] if after else 0
            # Fetch one extra record to detect whether there is a next page.
            count = skip + limit + 1
            matches = self._records(after, count)
            has_more = len(matches) == count
            for key, log in matches[skip : count - has_more]:
                time_ns = key[0] * self._sign
                is_same = after is not None and after[0] == time_ns
                after = time_ns, after[1] + 1 if after and is_same else 1
                if self._conditions.matches_attributes(log):
                    logs.append(log)
                if len(logs) == limit:
                    return LogPage(tuple(logs), after, self._is_partial)
            if not has_more:
                break
        return LogPage(tuple(logs), None, self._is_partial)

    def _records(self, after: tuple[int, int] | None, count: int) -> list[_Match]:
        """Return the first `count` records at or beyond the timestamp of the cursor."""
        cursor_filter: exp.Expr = exp.true()
        if after is not None:
            first = exp.convert(after[0])
            cursor_filter = first <= _TIME if self._sign > 0 else first >= _TIME
        times = self._times(cursor_filter, count)
        if not times:
            return []
        earliest, latest = sorted((times[0], times[-1]))
        matches: list[_Match] = []
        for segment in self._segments:
            if any(
                segment.first_start_ns <= time_ns <= segment.last_start_ns
                for time_ns in times
            ):
                condition = exp.and_(
                    self._conditions.over([segment]),
                    cursor_filter,
                    _TIME.copy().between(exp.convert(earliest), exp.convert(latest)),
                )
                matches += self._fetch(segment, condition, count)
        return heapq.nsmallest(count, matches, key=_key)

    def _times(self, cursor_filter: exp.Expr, count: int) -> list[int]:
        """Return the timestamps of the first `count` matching records, in sort order."""
        direction = "" if self._sign > 0 else " DESC"
        query = (
            select("time_ns").from_(SPANS).order_by(f"time_ns{direction}").limit(count)
        )
        times: list[int] = []
        try:
            for batch, rest in _groups(self._segments):
                for group in self._conditions.groups(
                    self._engine, batch, self._deadline_s
                ):
                    condition = exp.and_(self._conditions.over(group), cursor_filter)
                    rows = self._engine.rows(group, condition, query, self._deadline_s)
                    times = sorted(
                        [*times, *(time_ns for (time_ns,) in rows)],
                        reverse=self._sign < 0,
                    )[:count]
                if (
                    len(times) == count
                    and rest
                    and times[-1] * self._sign < self._first_key(rest[0])
                ):
                    break
        except QueryDeadlineError:
            self._is_partial = True
        return times

    def _fetch(
        self, segment: Segment, condition: exp.Expr, count: int
    ) -> Iterator[_Match]:
        direction = "" if self._sign > 0 else " DESC"
        deadline_s = max(self._deadline_s, monotonic() + _FETCH_GRACE_S)
        batches = self._engine.full_rows(
            with_columns(self._engine, segment, deadline_s),
            condition,
            deadline_s,
            {_ROW: _ROW_NUMBER},
            first=f"ORDER BY time_ns{direction}, observed_ns{direction}, "
            f"{_ROW}{direction} LIMIT {count}",
        )
        with closing(batches):
            for names, rows in batches:
                for row, log in zip(rows, stored_logs(names[:-1], rows), strict=True):
                    record, arrival = log.record, self._arrival[segment]
                    key = record.time_ns, record.observed_ns, arrival, row[-1]
                    yield tuple(self._sign * part for part in key), log

    def _first_key(self, segment: Segment) -> int:
        """Return a lower bound for the sort keys of the records in `segment`."""
        return segment.first_start_ns if self._sign > 0 else -segment.last_start_ns


def _groups(
    segments: Sequence[Segment],
) -> Iterator[tuple[Sequence[Segment], Sequence[Segment]]]:
    # The parts of a memtable add up to one segment, and each group costs a query.
    size = sum(1 for _ in takewhile(lambda s: s.table is not None, segments)) or 1
    while segments:
        group, segments = segments[:size], segments[size:]
        yield group, segments
        size *= _GROWTH


def _key(match: _Match) -> tuple[Any, ...]:
    return match[0]
