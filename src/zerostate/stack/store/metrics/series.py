"""The series of data points: their ids, and the text that is stored with each point.

A sender repeats its resource and attribute sets in every export, so their text is cached.
Exemplars, the only part of a point that a deletion removes, never enter a cache.
"""

from collections.abc import Iterable, Iterator
from hashlib import blake2b
from itertools import groupby
from operator import attrgetter
from typing import Final, NamedTuple, final

from zerostate._base.caches import LruCache, memoise
from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import ResourceSpans, ScopeSpans
from zerostate.stack.otlp.metric_points import (
    MetricOrigin,
    MetricPoint,
    decode_attributes,
    decode_points,
)
from zerostate.stack.store.model.json_text import (
    attributes_text,
    resource_text,
    scope_text,
)
from zerostate.stack.store.model.service_identity import Service

_CACHE_BYTES: Final = 4 * 10**6
"""Each cache holds about 1,000 resources with 20 attributes, or 6,000 sets of three."""


class Source(NamedTuple):
    """The stored form of a resource and a scope."""

    service: Service
    resource_text: str
    scope_text: str
    digest: blake2b
    """The hash of their part of a series id. Must be copied before an update."""


class SeriesPoint(NamedTuple):
    point: MetricPoint
    series_id: int
    source: Source
    attributes_text: str | None
    """None if an attribute is nested too deeply."""


@final
class DecodedPoints(bytes):
    """A serialized ``ExportMetricsServiceRequest`` with its decoded points."""

    points: list[SeriesPoint]


def points_of(body: bytes) -> list[SeriesPoint]:
    """Return the points of a request that passed `Admission`, decoding it only if necessary.

    Raises:
        OtlpDecodeError: `body` is malformed.
    """
    if isinstance(body, DecodedPoints):
        return body.points
    return list(with_series(decode_points(body)))


def with_series(points: Iterable[MetricPoint]) -> Iterator[SeriesPoint]:
    """Sort the attributes of each point in place, and identify its series.

    The 64-bit ids are stored, so the input of their hash must never change. It is the
    identity of the origin and of the metric, followed by the serialized attributes and
    the bounds of a histogram, each after a zero byte.
    """
    for origin, of_origin in groupby(points, attrgetter("header.origin")):
        source = _source_of(origin)
        for header, of_metric in groupby(of_origin, attrgetter("header")):
            metric_digest = source.digest.copy()
            metric_digest.update(header.identity)
            for point in of_metric:
                parts = _sorted_attributes(point)
                digest = metric_digest.copy()
                digest.update(b"\0".join((b"", *parts)))
                if header.type == "histogram":
                    digest.update(f"\0{list(point.message.explicit_bounds)!r}".encode())
                series_id = int.from_bytes(digest.digest())
                yield SeriesPoint(point, series_id, source, _attributes_text(parts))


def _sorted_attributes(point: MetricPoint) -> tuple[bytes, ...]:
    attributes = point.message.attributes
    # Sorting copies the messages, and most senders have done it already.
    if len(attributes) > 1 and (keys := [e.key for e in attributes]) != sorted(keys):
        attributes.sort(key=attrgetter("key"))
    return tuple([attribute.SerializeToString() for attribute in attributes])


@memoise(_CACHE_BYTES)
def _attributes_text(parts: tuple[bytes, ...]) -> str | None:
    try:
        return attributes_text(decode_attributes(parts))
    except OtlpDecodeError:
        return None


_sources: Final = LruCache[tuple[bytes, str, bytes, str], Source](_CACHE_BYTES)


def _source_of(origin: MetricOrigin) -> Source:
    group, scope_group = origin.group_message, origin.scope_message
    key = (
        group.resource.SerializeToString(),
        group.schema_url,
        scope_group.scope.SerializeToString(),
        scope_group.schema_url,
    )
    if source := _sources.get(key):
        return source
    resource, scope = origin.resource, origin.scope
    source = Source(
        Service.of(resource),
        resource_text(ResourceSpans(resource, (), group.schema_url)),
        scope_text(ScopeSpans(scope, (), scope_group.schema_url)),
        blake2b(origin.identity, digest_size=8),
    )
    _sources.put(key, source)
    return source
