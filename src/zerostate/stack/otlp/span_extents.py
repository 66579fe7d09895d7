"""Scanner that locates the spans in a serialized request. Compiled with mypyc."""

from typing import Final

# Protobuf tags (field number and wire type).
_RESOURCE_SPANS: Final = 0x0A
_CONTENT: Final = 0x12  # A resource's scopes, a scope's spans.

_LENGTH_DELIMITED: Final = 2
_WIRE_TYPE: Final = 7
_CONTINUATION_BIT: Final = 0x80
"""Set in every byte of a varint except the last."""


class FastPathError(ValueError):
    """The fast path cannot decode the input, which is malformed or not canonical."""


class SpanExtents:
    """Offsets of the spans in a sequence of concatenated requests."""

    def __init__(self) -> None:
        self.starts: list[int] = []
        self.ends: list[int] = []
        self.resources: list[bytes] = []
        """``ResourceSpans`` without spans."""
        self.resource_ends: list[int] = []
        """Cumulative span count at the end of each resource."""
        self.scopes: list[bytes] = []
        """``ScopeSpans`` without spans."""
        self.scope_ends: list[int] = []

    def add(self, body: bytes, base: int) -> None:
        """Add the spans of a request that starts at offset `base`.

        Raises:
            FastPathError: The request is malformed or not canonical. Some of its spans
                may already have been added.
        """
        offset = 0
        size = len(body)
        while offset < size:
            if body[offset] != _RESOURCE_SPANS:
                raise FastPathError
            start, offset = _extent(body, offset + 1, size)
            self.resources.append(self._resource_spans(body, start, offset, base))
            self.resource_ends.append(len(self.starts))

    def _resource_spans(self, body: bytes, offset: int, stop: int, base: int) -> bytes:
        rest = b""
        while offset < stop:
            first = offset
            tag = body[offset]
            start, offset = _extent(body, offset + 1, stop)
            if tag == _CONTENT:
                self.scopes.append(self._scope_spans(body, start, offset, base))
                self.scope_ends.append(len(self.starts))
            elif tag < _CONTINUATION_BIT and tag & _WIRE_TYPE == _LENGTH_DELIMITED:
                rest += body[first:offset]
            else:
                raise FastPathError
        return rest

    def _scope_spans(self, body: bytes, offset: int, stop: int, base: int) -> bytes:
        starts = self.starts
        ends = self.ends
        rest = b""
        while offset < stop:
            tag = body[offset]
            if tag == _CONTENT:
                # Most spans have a two-byte length prefix.
                low = body[offset + 1]
                high = (
                    body[offset + 2] if low >= _CONTINUATION_BIT else _CONTINUATION_BIT
                )
                if high < _CONTINUATION_BIT:
                    offset += 3
                    starts.append(base + offset)
                    offset += low - _CONTINUATION_BIT + (high << 7)
                else:
                    start, offset = _extent(body, offset + 1, stop)
                    starts.append(base + start)
                ends.append(base + offset)
            elif tag < _CONTINUATION_BIT and tag & _WIRE_TYPE == _LENGTH_DELIMITED:
                first = offset
                _, offset = _extent(body, offset + 1, stop)
                rest += body[first:offset]
            else:
                raise FastPathError
        if offset != stop:
            raise FastPathError
        return rest


def _extent(data: bytes, offset: int, stop: int) -> tuple[int, int]:
    """Return the start and end of the field whose length prefix is at `offset`."""
    size = 0
    for shift in range(0, 35, 7):
        if offset >= stop:
            break
        byte = data[offset]
        offset += 1
        size |= (byte & 0x7F) << shift
        if byte < _CONTINUATION_BIT:
            if offset + size > stop:
                break
            return offset, offset + size
    raise FastPathError
