"""Batch decoding of export requests, shared by traces and logs.

Both signals have the same nesting: resources contain scopes, which contain the items.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import chain, pairwise
from typing import Final, TypeAlias, TypeVar, final

import numpy as np
from google.protobuf.message import DecodeError

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.columns import decode_resource, decode_scope
from zerostate.stack.otlp.fields import PADDING, Numbers
from zerostate.stack.otlp.span_extents import FastPathError, SpanExtents

Counts: TypeAlias = tuple[int, int, str]
"""Accepted count, count rejected for malformed ids, and a message for the client.
"""

FAST_PATH_ERRORS: Final = (FastPathError, IndexError, DecodeError, OtlpDecodeError)
"""What the fast path raises for input that is malformed or not canonical."""

_MAX_VALIDATED: Final = 32_768
"""Messages that a `MessageValidator` remembers, in about 3 MB."""

_Decoded = TypeVar("_Decoded")


@final
class MessageValidator:
    """A validator for serialized messages of one type that skips recently seen ones.

    Every request of a process repeats its resource, which takes longer to parse than
    twenty spans. Only hashes are kept, as in `store.writing.request_dedup`. Thread-safe.
    """

    def __init__(self, parse: Callable[[bytes], object]) -> None:
        self._parse = parse
        self._valid: set[int] = set()

    def check(self, messages: Iterable[bytes]) -> None:
        """Parse the messages that are new, and propagate the parser's exception."""
        for message in messages:
            if hash(message) not in self._valid:
                self._parse(message)
                if len(self._valid) >= _MAX_VALIDATED:
                    self._valid.clear()
                self._valid.add(hash(message))


_RESOURCES: Final = MessageValidator(decode_resource)
_SCOPES: Final = MessageValidator(decode_scope)


def decode_in_groups(
    bodies: Sequence[bytes],
    decode_fast: Callable[[Sequence[bytes]], tuple[_Decoded, list[int]]],
    decode_slow: Callable[[bytes], tuple[_Decoded | None, Counts]],
) -> tuple[list[_Decoded], list[Counts | OtlpDecodeError]]:
    """Decode requests in bulk and return the decoded parts and an outcome per request.

    If the fast path fails, the batch is bisected to isolate the requests that need the
    slow path.

    Args:
        bodies: The serialized requests.
        decode_fast: Decodes many requests and returns each one's item count. Raises on
            malformed or non-canonical input.
        decode_slow: Decodes a single request with the protobuf library.
    """
    try:
        decoded, counts = decode_fast(bodies)
        if counts and all(counts):
            return [decoded], [(count, 0, "") for count in counts]
    except FAST_PATH_ERRORS:
        pass
    if len(bodies) <= 1:
        return _decode_individually(bodies, decode_slow)
    middle = len(bodies) // 2
    first = decode_in_groups(bodies[:middle], decode_fast, decode_slow)
    second = decode_in_groups(bodies[middle:], decode_fast, decode_slow)
    return first[0] + second[0], first[1] + second[1]


def _decode_individually(
    bodies: Sequence[bytes],
    decode_slow: Callable[[bytes], tuple[_Decoded | None, Counts]],
) -> tuple[list[_Decoded], list[Counts | OtlpDecodeError]]:
    decoded: list[_Decoded] = []
    outcomes: list[Counts | OtlpDecodeError] = []
    for body in bodies:
        try:
            part, counts = decode_slow(body)
        except OtlpDecodeError as error:
            outcomes.append(error)
            continue
        if part is not None:
            decoded.append(part)
        outcomes.append(counts)
    return decoded, outcomes


def find_items(bodies: Sequence[bytes]) -> tuple[SpanExtents, Numbers, list[int]]:
    """Return the item extents, the concatenated bytes, and each request's item count.

    Raises:
        FastPathError: There are no items, or the input is malformed or not canonical.
            Such input may also raise `IndexError`, `DecodeError` or `OtlpDecodeError`.
    """
    extents = SpanExtents()
    base = 0
    ends = []
    for body in bodies:
        extents.add(body, base)
        base += len(body)
        ends.append(len(extents.starts))
    if not extents.starts:
        raise FastPathError
    _RESOURCES.check(extents.resources)
    _SCOPES.check(extents.scopes)
    data = np.frombuffer(b"".join(chain(bodies, [PADDING])), np.uint8)
    return extents, data, _counts(ends)


def group_indices(ends: list[int]) -> Numbers:
    """Return each item's resource or scope index, given the cumulative item counts."""
    return np.repeat(np.arange(len(ends)), _counts(ends))


def _counts(ends: list[int]) -> list[int]:
    return [end - start for start, end in pairwise([0, *ends])]
