"""Removal of the log records that match a deletion by words, but arrive after it."""

from collections.abc import Iterator, Sequence

from zerostate.stack.otlp import ValueMap
from zerostate.stack.otlp.editable_logs import LogEntry, decode_entries, encode_entries
from zerostate.stack.otlp.log_model import LogRecord
from zerostate.stack.otlp.model import Scope, service_name
from zerostate.stack.otlp.protobuf_decode import attribute_of
from zerostate.stack.patterns import Pattern, compile_pattern
from zerostate.stack.store import LogQuery
from zerostate.stack.store.evaluation.values import strings_in
from zerostate.stack.store.model.log_patterns import encoded_word_pattern
from zerostate.stack.store.model.log_templates import fill_template
from zerostate.stack.store.model.logs import StoredLog
from zerostate.stack.store.model.records import SpanOrigin
from zerostate.stack.store.segments.logs.log_search import LogConditions


def without_matches(body: bytes, queries: Sequence[LogQuery]) -> tuple[bytes, int]:
    """Return an export request without the records that a query matches, and their number.

    Raises:
        OtlpDecodeError: `body` is malformed.
    """
    entries = kept = decode_entries(body)
    for query in queries:
        matcher = _Matcher(query)
        kept = [entry for entry in kept if not matcher.matches(entry)]
    removed = len(entries) - len(kept)
    return (encode_entries(kept), removed) if removed else (body, 0)


class _Matcher:
    """The conditions that the stores evaluate in SQL, for a query that `searches_attributes`."""

    def __init__(self, query: LogQuery) -> None:
        self._query = query
        self._conditions = LogConditions(query)
        self._words = list(map(_pattern, query.words))
        self._excluded = list(map(_pattern, query.excluded_words))

    def matches(self, entry: LogEntry) -> bool:
        query, message = self._query, entry.message
        time_ns = message.time_unix_nano or message.observed_time_unix_nano
        # Nearly all records are newer than the deletion, and need no decoding.
        if not query.start_ns <= time_ns <= query.end_ns:
            return False
        log = _stored_log(entry)
        texts = [text.encode() for text in _texts(log)]
        return (
            all(any(map(word.search, texts)) for word in self._words)
            and not any(any(map(word.search, texts)) for word in self._excluded)
            and query.service in (None, log.origin.service_name)
            and query.logger in ("", log.reading.logger)
            and query.trace_id in (b"", log.reading.trace_id)
            and log.reading.severity >= query.severity_min
            and self._conditions.matches_attributes(log)
        )


def _pattern(word: str) -> Pattern:
    return compile_pattern(encoded_word_pattern(word))


def _stored_log(entry: LogEntry) -> StoredLog:
    message, origin = entry.message, entry.origin
    record = LogRecord(
        severity=message.severity_number,
        severity_text=message.severity_text,
        body=entry.body,
        attributes=tuple(map(attribute_of, message.attributes)),
        trace_id=message.trace_id,
        span_id=message.span_id,
        event_name=message.event_name,
    )
    scope_attributes = tuple(map(attribute_of, origin.scope_message.scope.attributes))
    scope = Scope(origin.scope.name, origin.scope.version, scope_attributes)
    service = service_name(origin.resource)
    return StoredLog(record, SpanOrigin(origin.resource, scope, "", "", service))


def _texts(log: StoredLog) -> Iterator[str]:
    record, origin = log.record, log.origin
    yield from strings_in(record.body or record.event_name)
    yield fill_template(record) or ""
    yield from strings_in(ValueMap(record.attributes))
    for _, value in (*origin.resource.attributes, *origin.scope.attributes):
        yield from strings_in(value)
