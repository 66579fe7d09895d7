"""Single-pass scanner for the fields of ``Span`` and ``LogRecord`` messages.

It accepts the same encodings as the vectorised readers in `column_decoder` and
`log_decoder`, and has none of their fixed cost per call. It is compiled with mypyc;
interpreted, it is several times slower than those readers.
"""

from typing import Final

from librt.strings import BytesWriter, read_i64_le, write_i64_le
from mypy_extensions import i64

from zerostate.stack.otlp.span_extents import FastPathError, SpanExtents

# Protobuf tags (field number and wire type). They are here so that mypyc inlines them.
TRACE_ID: Final = 0x0A
SPAN_ID: Final = 0x12
TRACE_STATE: Final = 0x1A
PARENT_ID: Final = 0x22
NAME: Final = 0x2A
KIND: Final = 0x30
START: Final = 0x39
END: Final = 0x41
ATTRIBUTE: Final = 0x4A
DROPPED_ATTRIBUTES: Final = 0x50
EVENT: Final = 0x5A
DROPPED_EVENTS: Final = 0x60
LINK: Final = 0x6A
DROPPED_LINKS: Final = 0x70
STATUS: Final = 0x7A
FLAGS: Final = 0x85
FLAGS_SECOND_BYTE: Final = 0x01

EVENT_TIME: Final = 0x09
EVENT_NAME: Final = 0x12
EVENT_ATTRIBUTE: Final = 0x1A
EVENT_DROPPED_ATTRIBUTES: Final = 0x20

LINK_ATTRIBUTE: Final = 0x22
LINK_DROPPED_ATTRIBUTES: Final = 0x28
LINK_FLAGS: Final = 0x35

LOG_TIME: Final = 0x09
LOG_SEVERITY: Final = 0x10
LOG_SEVERITY_TEXT: Final = 0x1A
LOG_BODY: Final = 0x2A
LOG_ATTRIBUTE: Final = 0x32
LOG_DROPPED_ATTRIBUTES: Final = 0x38
LOG_FLAGS: Final = 0x45
LOG_TRACE_ID: Final = 0x4A
LOG_SPAN_ID: Final = 0x52
LOG_OBSERVED: Final = 0x59
LOG_EVENT_NAME: Final = 0x62

_KEY: Final = 0x0A
_VALUE: Final = 0x12
_TEXT: Final = 0x0A
_BOOL: Final = 0x10
_INT: Final = 0x18
_DOUBLE: Final = 0x21

_CONTINUATION_BIT: Final = 0x80
_LAST_SHIFT: Final = 63
"""The position of the tenth and last byte of a varint, which holds one bit."""

_MAX_SIZE_SHIFT: Final = 35
_UINT32: Final = 0xFFFFFFFF
_NO_SECOND_BYTE: Final = -1
_BOOL_FIELD_BYTES: Final = 2
_DOUBLE_FIELD_BYTES: Final = 9
_SHORT_INT_FIELD_BYTES: Final = 6
_CONTINUATION_BITS: Final = 0x8080808080


class SpanScanner:
    """The fields of the spans in `data`, as rows of little-endian integers.

    Attributes:
        spans: The 64-bit fields of `columns.Spans`, or of `log_columns.Records`.
        events: The 64-bit fields of `columns.Events`.
        links: The 64-bit fields of `columns.Links`.
        attributes: The 32-bit fields of `columns.Extents`; likewise for events and links.
        unchecked_attributes: The ``KeyValue`` messages that the caller must validate.
        statuses: The ``Status`` messages, which the caller must validate.
        unchecked_bodies: The ``AnyValue`` messages that the caller must validate.
    """

    def __init__(self, data: bytes, zeros: i64) -> None:
        """Create a scanner for `data`, whose zero padding starts at `zeros`."""
        self.spans = BytesWriter()
        self.events = BytesWriter()
        self.links = BytesWriter()
        self.attributes = BytesWriter()
        self.event_attributes = BytesWriter()
        self.link_attributes = BytesWriter()
        self.unchecked_attributes: set[bytes] = set()
        self.statuses: set[bytes] = set()
        self.unchecked_bodies: set[bytes] = set()
        self._data = data
        self._zeros: i64 = zeros
        self._offset: i64 = 0

    def scan(self, extents: SpanExtents, *, are_logs: bool) -> None:
        """Append the spans or log records at `extents`.

        Raises:
            FastPathError: A span is malformed or not canonical, or an id is all zeros.
        """
        resource = scope = 0
        for index, begin in enumerate(extents.starts):
            while index >= extents.resource_ends[resource]:
                resource += 1
            while index >= extents.scope_ends[scope]:
                scope += 1
            if are_logs:
                self._log_record(begin, extents.ends[index])
            else:
                self._span(begin, extents.ends[index])
            write_i64_le(self.spans, resource)
            write_i64_le(self.spans, scope)

    def _span(self, begin: i64, stop: i64) -> None:
        row = self.spans
        self._offset = begin
        write_i64_le(row, begin)
        write_i64_le(row, stop)
        self._ids(row, stop)
        trace_state = self._extent(TRACE_STATE, stop)
        trace_state_end = self._offset
        write_i64_le(row, self._fixed(PARENT_ID, 8, 8, stop))
        # The .NET exporter writes the flags before the name.
        early_flags = self._fixed(FLAGS, FLAGS_SECOND_BYTE, 4, stop)
        name = self._extent(NAME, stop)
        name_end = self._offset
        kind = self._uint32(KIND, stop)
        write_i64_le(row, self._fixed(START, _NO_SECOND_BYTE, 8, stop))
        write_i64_le(row, self._fixed(END, _NO_SECOND_BYTE, 8, stop))
        attributes = self._attributes(ATTRIBUTE, self.attributes, stop)
        dropped_attributes = self._uint32(DROPPED_ATTRIBUTES, stop)
        events: i64 = 0
        while self._is_at(EVENT, stop):
            self._event(self._enter(stop))
            events += 1
        dropped_events = self._uint32(DROPPED_EVENTS, stop)
        links: i64 = 0
        while self._is_at(LINK, stop):
            self._link(self._enter(stop))
            links += 1
        dropped_links = self._uint32(DROPPED_LINKS, stop)
        status = self._extent(STATUS, stop)
        status_end = self._offset
        if status_end > status:
            self.statuses.add(self._data[status:status_end])
        flags = self._fixed(FLAGS, FLAGS_SECOND_BYTE, 4, stop)
        self._finish(stop)
        write_i64_le(row, early_flags if flags == self._zeros else flags)
        _write_pair(row, name, name_end)
        _write_pair(row, trace_state, trace_state_end)
        _write_pair(row, status, status_end)
        _write_pair(row, kind, dropped_attributes)
        _write_pair(row, dropped_events, dropped_links)
        write_i64_le(row, attributes)
        _write_pair(row, events, links)

    def _log_record(self, begin: i64, stop: i64) -> None:
        row = self.spans
        self._offset = begin
        time = self._fixed(LOG_TIME, _NO_SECOND_BYTE, 8, stop)
        # The Java exporter writes the observed time before the severity.
        early_observed = self._fixed(LOG_OBSERVED, _NO_SECOND_BYTE, 8, stop)
        severity = self._uint32(LOG_SEVERITY, stop)
        severity_text = self._extent(LOG_SEVERITY_TEXT, stop)
        severity_text_end = self._offset
        body = self._extent(LOG_BODY, stop)
        body_end, self._offset = self._offset, body
        if not (self._is_at(_TEXT, body_end) and self._enter(body_end) == body_end):
            self.unchecked_bodies.add(self._data[body:body_end])
        self._offset = body_end
        attributes = self._attributes(LOG_ATTRIBUTE, self.attributes, stop)
        dropped_attributes = self._uint32(LOG_DROPPED_ATTRIBUTES, stop)
        flags = self._fixed(LOG_FLAGS, _NO_SECOND_BYTE, 4, stop)
        trace_id = self._fixed(LOG_TRACE_ID, 16, 16, stop)
        span_id = self._fixed(LOG_SPAN_ID, 8, 8, stop)
        observed = self._fixed(LOG_OBSERVED, _NO_SECOND_BYTE, 8, stop)
        event_name = self._extent(LOG_EVENT_NAME, stop)
        self._finish(stop)
        _write_pair(row, time, early_observed if observed == self._zeros else observed)
        _write_pair(row, trace_id, span_id)
        _write_pair(row, flags, severity_text)
        _write_pair(row, severity_text_end, body)
        _write_pair(row, body_end, event_name)
        _write_pair(row, stop, severity)
        _write_pair(row, dropped_attributes, attributes)

    def _event(self, stop: i64) -> None:
        time = self._fixed(EVENT_TIME, _NO_SECOND_BYTE, 8, stop)
        name = self._extent(EVENT_NAME, stop)
        name_end = self._offset
        # The .NET exporter writes the time after the name.
        late_time = self._fixed(EVENT_TIME, _NO_SECOND_BYTE, 8, stop)
        attributes = self._attributes(EVENT_ATTRIBUTE, self.event_attributes, stop)
        dropped = self._uint32(EVENT_DROPPED_ATTRIBUTES, stop)
        self._finish(stop)
        write_i64_le(self.events, time if late_time == self._zeros else late_time)
        _write_pair(self.events, name, name_end)
        _write_pair(self.events, dropped, attributes)

    def _link(self, stop: i64) -> None:
        self._ids(self.links, stop)
        trace_state = self._extent(TRACE_STATE, stop)
        _write_pair(self.links, trace_state, self._offset)
        attributes = self._attributes(LINK_ATTRIBUTE, self.link_attributes, stop)
        dropped = self._uint32(LINK_DROPPED_ATTRIBUTES, stop)
        write_i64_le(self.links, self._fixed(LINK_FLAGS, _NO_SECOND_BYTE, 4, stop))
        self._finish(stop)
        _write_pair(self.links, dropped, attributes)

    def _ids(self, row: BytesWriter, stop: i64) -> None:
        data = self._data
        trace_id = self._fixed(TRACE_ID, 16, 16, stop)
        span_id = self._fixed(SPAN_ID, 8, 8, stop)
        trace_bits = read_i64_le(data, trace_id) | read_i64_le(data, trace_id + 8)
        if trace_bits == 0 or read_i64_le(data, span_id) == 0:
            raise FastPathError
        _write_pair(row, trace_id, span_id)

    def _attributes(self, tag: i64, extents: BytesWriter, stop: i64) -> i64:
        data = self._data
        offset = self._offset
        count: i64 = 0
        while offset < stop:
            head = read_i64_le(data, offset)
            if head & 0xFF != tag:
                break
            start = offset + 2
            end = start + (head >> 8 & 0xFF)
            if end > stop or not _is_short_scalar(data, offset, head):
                self._offset = offset
                end = self._enter(stop)
                start = self._offset
                if not self._is_scalar_attribute(end):
                    self.unchecked_attributes.add(data[start:end])
            write_i64_le(extents, start | end << 32)
            offset = end
            count += 1
        self._offset = offset
        return count

    def _is_scalar_attribute(self, stop: i64) -> bool:
        """Return whether `AttributeOffsets` decodes this message without the library."""
        data = self._data
        key_size: i64 = data[self._offset + 1]
        if not self._is_at(_KEY, stop) or key_size >= _CONTINUATION_BIT:
            return False
        self._offset += 2 + key_size
        if not self._is_at(_VALUE, stop) or self._enter(stop) != stop:
            return False
        if self._is_at(_TEXT, stop):
            return self._enter(stop) == stop
        if self._is_at(_INT, stop):
            self._uint32(_INT, stop)
            return self._offset == stop
        if self._is_at(_BOOL, stop):
            return self._offset + 2 == stop and data[stop - 1] < _CONTINUATION_BIT
        return self._is_at(_DOUBLE, stop) and self._offset + _DOUBLE_FIELD_BYTES == stop

    def _is_at(self, tag: i64, stop: i64) -> bool:
        return self._offset < stop and i64(self._data[self._offset]) == tag

    def _finish(self, stop: i64) -> None:
        if self._offset != stop:
            raise FastPathError

    def _fixed(self, tag: i64, second_byte: i64, size: i64, stop: i64) -> i64:
        """Skip a fixed-width field and return its offset, or that of the padding."""
        if not self._is_at(tag, stop):
            return self._zeros
        start = self._offset + 1
        if second_byte != _NO_SECOND_BYTE:
            if i64(self._data[start]) != second_byte:
                raise FastPathError
            start += 1
        self._offset = start + size
        return start

    def _extent(self, tag: i64, stop: i64) -> i64:
        """Skip a length-delimited field and return its start. An absent field is empty."""
        if not self._is_at(tag, stop):
            return self._offset
        end = self._enter(stop)
        start = self._offset
        self._offset = end
        return start

    def _enter(self, stop: i64) -> i64:
        """Move to the content of the length-delimited field here, and return its end."""
        offset = self._offset + 1
        size: i64 = 0
        shift: i64 = 0
        while shift < _MAX_SIZE_SHIFT:
            byte: i64 = self._data[offset]
            offset += 1
            size |= (byte & 0x7F) << shift
            if byte < _CONTINUATION_BIT:
                if offset + size > stop:
                    break
                self._offset = offset
                return offset + size
            shift += 7
        raise FastPathError

    def _uint32(self, tag: i64, stop: i64) -> i64:
        """Read a varint field and return its low 32 bits, or 0 if it is absent."""
        if not self._is_at(tag, stop):
            return 0
        offset = self._offset + 1
        value: i64 = 0
        shift: i64 = 0
        while True:
            byte: i64 = self._data[offset]
            offset += 1
            if shift == _LAST_SHIFT and byte > 1:
                raise FastPathError
            if shift < _MAX_SIZE_SHIFT:
                value |= (byte & 0x7F) << shift
            if byte < _CONTINUATION_BIT:
                self._offset = offset
                return value & _UINT32
            shift += 7


def _is_short_scalar(data: bytes, offset: i64, head: i64) -> bool:
    """Return whether the attribute field at `offset` is a scalar with one-byte lengths.

    Most are, and two reads suffice to validate them. `head` is the field's first 8 bytes.
    """
    size = head >> 8 & 0xFF
    key_size = head >> 24 & 0xFF
    value_size = size - key_size - 4
    if size >= _CONTINUATION_BIT or head >> 16 & 0xFF != _KEY or value_size <= 1:
        return False
    word = read_i64_le(data, offset + 4 + key_size)
    if word & 0xFFFF != _VALUE | value_size << 8:
        return False
    kind = word >> 16 & 0xFF
    if kind == _TEXT:
        return word >> 24 & 0xFF == value_size - 2
    if kind == _DOUBLE:
        return value_size == _DOUBLE_FIELD_BYTES
    is_short_int = kind == _INT and value_size <= _SHORT_INT_FIELD_BYTES
    if not (is_short_int or (kind == _BOOL and value_size == _BOOL_FIELD_BYTES)):
        return False
    # Every byte of the varint but the last has the continuation bit.
    # In two steps, because mypyc would shift a constant as a 32-bit C integer.
    last_bit: i64 = _CONTINUATION_BIT
    last_bit <<= 8 * (value_size - 2)
    bits = _CONTINUATION_BITS & (2 * last_bit - 1)
    return word >> 24 & bits == bits - last_bit


def _write_pair(row: BytesWriter, first: i64, second: i64) -> None:
    write_i64_le(row, first)
    write_i64_le(row, second)
