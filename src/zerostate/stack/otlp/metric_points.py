"""Metric data points as protobuf messages, each with its metric, scope and resource."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import groupby
from operator import attrgetter, itemgetter
from typing import Any, Final, Literal, TypeAlias, final

from google.protobuf.message import DecodeError
from opentelemetry.proto.common.v1.common_pb2 import KeyValue
from opentelemetry.proto.metrics.v1.metrics_pb2 import (
    AGGREGATION_TEMPORALITY_CUMULATIVE,
    AGGREGATION_TEMPORALITY_DELTA,
    MetricsData,
)
from opentelemetry.proto.resource.v1 import resource_pb2

from zerostate._base.caches import memoise
from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.attribute_changes import (
    AttributeEdit,
    edit_attributes,
    parse_request,
)
from zerostate.stack.otlp.model import (
    SPAN_ID_BYTES,
    TRACE_ID_BYTES,
    AnyValue,
    Attributes,
    Resource,
    Scope,
)
from zerostate.stack.otlp.protobuf_decode import attribute_of, value_of

MetricType: TypeAlias = Literal[
    "gauge", "sum", "histogram", "exponential_histogram", "summary"
]

DELTA: Final = AGGREGATION_TEMPORALITY_DELTA
CUMULATIVE: Final = AGGREGATION_TEMPORALITY_CUMULATIVE

NO_RECORDED_VALUE: Final = 1
"""The data point flag of a staleness marker."""

_CACHE_BYTES: Final = 4 * 10**6
"""About 1,000 resources with 20 attributes."""


@final
class MetricOrigin:
    """The resource and scope of metrics, with the messages that contain them."""

    def __init__(self, resource: Resource, group: Any, scope: Any) -> None:  # noqa: ANN401  # protobuf messages
        self.resource = resource
        self.scope = Scope(
            scope.scope.name,
            scope.scope.version,
            attributes_of(scope.scope),
            scope.scope.dropped_attributes_count,
        )
        self.group_message = group
        self.scope_message = scope

    @cached_property
    def identity(self) -> bytes:
        """The identifying fields, independent of the order of resource attributes.

        With `MetricHeader.identity`, it forms the `repr` of one tuple. Stored series ids
        are hashes of that text, so it must never change.
        """
        attributes, scope = (
            sorted(self.resource.attributes, key=itemgetter(0)),
            self.scope,
        )
        return f"({attributes!r}, {(scope.name, scope.version, scope.attributes)!r}, ".encode()


@final
class MetricHeader:
    """The fields that the data points of one ``Metric`` message share."""

    def __init__(self, origin: MetricOrigin, message: Any) -> None:  # noqa: ANN401  # a protobuf message
        self.origin = origin
        self.message = message
        self.type: MetricType = message.WhichOneof("data")
        data = getattr(message, self.type)
        self.temporality: int = getattr(data, "aggregation_temporality", 0)
        self.is_monotonic: bool = getattr(data, "is_monotonic", False)

    @cached_property
    def identity(self) -> bytes:
        """The fields that identify the metric within its origin."""
        metric = self.message.name, self.message.unit, self.type
        return f"{metric!r}, {(self.temporality, self.is_monotonic)!r})".encode()


@dataclass(frozen=True, slots=True)
class MetricPoint:
    header: MetricHeader
    message: Any
    """The data point, whose class depends on `MetricHeader.type`."""

    @property
    def origin(self) -> MetricOrigin:
        return self.header.origin

    def attribute(self, key: str) -> AnyValue:
        """Return the last attribute named `key`, or None."""
        for attribute in reversed(self.message.attributes):
            if attribute.key == key:
                return value_of(attribute.value)
        return None

    def with_attributes(
        self, edit: AttributeEdit, edit_exemplars: AttributeEdit | None = None
    ) -> "MetricPoint":
        message = type(self.message)()
        message.CopyFrom(self.message)
        edit_attributes(message, edit)
        if edit_exemplars:
            for exemplar in getattr(message, "exemplars", ()):
                edit_attributes(exemplar, edit_exemplars, "filtered_attributes")
        return replace(self, message=message)


def attributes_of(owner: Any) -> Attributes:  # noqa: ANN401  # any message with attributes
    return tuple(map(attribute_of, owner.attributes))


def decode_attributes(messages: Sequence[bytes]) -> Attributes:
    """Decode serialized ``KeyValue`` messages, or raise `OtlpDecodeError` if one is too deep."""
    return tuple(attribute_of(KeyValue.FromString(message)) for message in messages)


@memoise(_CACHE_BYTES)
def _resource_attributes(message: bytes) -> Attributes:
    # A sender repeats its resource in every export.
    return attributes_of(resource_pb2.Resource.FromString(message))


def number_of(message: Any) -> float:  # noqa: ANN401  # a number data point or an exemplar
    return float(message.as_int or message.as_double)


def decode_points(request: bytes) -> list[MetricPoint]:
    """Return the data points of an ``ExportMetricsServiceRequest``.

    Malformed exemplar ids are cleared, because downstream receivers would reject the
    whole request.

    Raises:
        OtlpDecodeError: `request` is malformed.
    """
    try:
        groups = parse_request(request, "metrics").resource_metrics
    except DecodeError as error:
        raise OtlpDecodeError(
            "cannot decode the request body as ExportMetricsServiceRequest"
        ) from error
    points: list[MetricPoint] = []
    for group in groups:
        resource = Resource(
            _resource_attributes(group.resource.SerializeToString()),
            group.resource.dropped_attributes_count,
        )
        for scope in group.scope_metrics:
            origin = MetricOrigin(resource, group, scope)
            for metric in scope.metrics:
                if metric.WhichOneof("data"):
                    header = MetricHeader(origin, metric)
                    messages = getattr(metric, header.type).data_points
                    points += (MetricPoint(header, message) for message in messages)
    for point in points:
        for exemplar in getattr(point.message, "exemplars", ()):
            if len(exemplar.trace_id) not in {0, TRACE_ID_BYTES}:
                exemplar.trace_id = b""
            if len(exemplar.span_id) not in {0, SPAN_ID_BYTES}:
                exemplar.span_id = b""
    return points


def encode_points(points: Sequence[MetricPoint]) -> bytes:
    request = MetricsData()
    resource = origin = None
    for header, run in groupby(points, attrgetter("header")):
        if header.origin.resource is not resource:
            resource, group = header.origin.resource, header.origin.group_message
            request.resource_metrics.add(
                resource=group.resource, schema_url=group.schema_url
            )
        scopes = request.resource_metrics[-1].scope_metrics
        if header.origin is not origin:
            origin, scope = header.origin, header.origin.scope_message
            scopes.add(scope=scope.scope, schema_url=scope.schema_url)
        source = header.message
        metric = scopes[-1].metrics.add(
            name=source.name,
            description=source.description,
            unit=source.unit,
            metadata=source.metadata,
        )
        data = getattr(metric, header.type)
        if header.temporality:
            data.aggregation_temporality = header.temporality
        if header.is_monotonic:
            data.is_monotonic = True
        data.data_points.extend(point.message for point in run)
    return request.SerializeToString()
