"""Division of a large JSON document into small ones of the same shape.

Parsed JSON takes 7 to 15 times the memory of its text, so only one part is parsed at a time.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

from msgspec import DecodeError, Raw, Struct, json

PART_BYTES: Final = 1 << 20
"""The size of a part, give or take a factor of two, unless a single span is larger."""

_CONTAINERS: Final = frozenset(
    (
        *("result", "trace", "data", "batches", "spans"),
        *("resourceSpans", "scopeSpans", "instrumentationLibrarySpans"),
        *("resource_spans", "scope_spans", "instrumentation_library_spans"),
    )
)
"""The members that lead to the spans in any of the formats."""


class _Element(Struct):
    id: object = None


def large_document(text: str) -> Raw | None:
    """Return `text` unparsed, if it is one standard JSON value that is worth splitting."""
    if len(text) > PART_BYTES:
        with suppress(DecodeError, RecursionError):
            return json.decode(text.encode(), type=Raw)
    return None


def split_document(document: Raw) -> Iterator[bytes]:
    """Yield documents that together have the spans of `document`, each of them once."""
    if _first_byte(document) != b"[":
        yield from _split_object(document, PART_BYTES)
        return
    # The entries of a Zipkin span are merged, so they must be in the same part.
    by_id: defaultdict[object, list[Raw]] = defaultdict(list)
    for number, element in enumerate(json.decode(document, type=list[Raw])):
        by_id[_zipkin_id(element) or number].append(element)
    yield from _arrays(map(_zipkin_entries, by_id.values()), PART_BYTES)


def _zipkin_id(element: Raw) -> str:
    with suppress(DecodeError):
        if (span_id := json.decode(element, type=_Element).id) is not None:
            return str(span_id).lower().lstrip("0")
    return ""


def _zipkin_entries(elements: list[Raw]) -> Iterable[bytes]:
    if len(elements) == 1:
        return _split_object(elements[0], PART_BYTES)
    return [b",".join(elements)]


def _split_object(value: Raw, max_bytes: int) -> Iterator[bytes]:
    """Yield copies of an object, each with a part of its spans. Other values stay whole."""
    members: dict[str, Raw] = {}
    if len(value) > max_bytes and _first_byte(value) == b"{":
        members = json.decode(value, type=dict[str, Raw])
    key = max(members, key=lambda name: len(members[name]), default="")
    # Some exporters repeat their spans under a field's former name.
    filled = {name for name in _CONTAINERS if len(members.get(name, b"")) > len("null")}
    if filled != {key}:
        yield bytes(value)
        return
    content = members[key]
    # The other members are repeated in each part, which must not multiply the work.
    max_bytes = max(max_bytes, len(value) - len(content))
    if _first_byte(content) == b"[":
        elements = json.decode(content, type=list[Raw])
        parts = _arrays((_split_object(e, max_bytes) for e in elements), max_bytes)
    else:
        parts = _split_object(content, max_bytes)
    for part in parts:
        yield json.encode(members | {key: Raw(part)})


def _arrays(elements: Iterable[Iterable[bytes]], max_bytes: int) -> Iterator[bytes]:
    """Yield arrays of the parts of `elements`, which end once they exceed `max_bytes`."""
    pending: list[bytes] = []
    size_bytes = 0
    for parts in elements:
        for part in parts:
            pending.append(part)
            size_bytes += len(part)
            if size_bytes > max_bytes:
                yield b"[%b]" % b",".join(pending)
                pending, size_bytes = [], 0
    if pending:
        yield b"[%b]" % b",".join(pending)


def _first_byte(value: Raw) -> bytes:
    return bytes(memoryview(value)[:1])
