"""Item counting and export responses for OTLP metrics and logs."""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, Literal

from google.protobuf import json_format
from google.protobuf.message import DecodeError, Message
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
    ExportLogsServiceResponse,
)
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceRequest,
    ExportMetricsServiceResponse,
)
from opentelemetry.proto.resource.v1.resource_pb2 import Resource

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.model import UNKNOWN_SERVICE

SignalName = Literal["metrics", "logs"]

Counts = Counter[str]
"""Items (data points or log records) by service."""


@dataclass(frozen=True, slots=True)
class Signal:
    """An OTLP signal with its gRPC service name and message types."""

    name: SignalName
    grpc_service: str
    _request: type[Message]
    _answer: Callable[..., Message]
    _rejected: str
    _count: Callable[[Any], Counts]

    def count(self, body: bytes, *, is_json: bool) -> Counts:
        """Count the items per service in a protobuf or JSON export request.

        Raises:
            OtlpDecodeError: `body` is not a valid export request for this signal.
        """
        request = self._request()
        try:
            if is_json:
                json_format.Parse(body, request, ignore_unknown_fields=True)
            else:
                request.ParseFromString(body)
        except (
            DecodeError,
            json_format.ParseError,
            UnicodeDecodeError,
            RecursionError,
        ) as error:
            name = request.DESCRIPTOR.name
            raise OtlpDecodeError(
                f"cannot decode the request body as {name}"
            ) from error
        return self._count(request)

    def answer(self, rejected_items: int, message: str, *, is_json: bool) -> bytes:
        """Encode an export response, which is a partial success if `message` is not empty."""
        response = self._answer()
        if message:
            partial = {self._rejected: rejected_items, "error_message": message}
            response = self._answer(partial_success=partial)
        if is_json:
            return json_format.MessageToJson(response, indent=None).encode()
        return response.SerializeToString()


def _count_metrics(request: ExportMetricsServiceRequest) -> Counts:
    counts: Counts = Counter()
    for group in request.resource_metrics:
        counts[_service_name(group.resource)] += sum(
            len(getattr(metric, kind).data_points)
            for scope in group.scope_metrics
            for metric in scope.metrics
            if (kind := metric.WhichOneof("data"))
        )
    return counts


def _count_logs(request: ExportLogsServiceRequest) -> Counts:
    counts: Counts = Counter()
    for group in request.resource_logs:
        counts[_service_name(group.resource)] += sum(
            len(scope.log_records) for scope in group.scope_logs
        )
    return counts


def _service_name(resource: Resource) -> str:
    for attribute in resource.attributes:
        if attribute.key == "service.name" and attribute.value.string_value:
            return attribute.value.string_value
    return UNKNOWN_SERVICE


OTHER_SIGNALS: Final = (
    Signal(
        "metrics",
        "opentelemetry.proto.collector.metrics.v1.MetricsService",
        ExportMetricsServiceRequest,
        ExportMetricsServiceResponse,
        "rejected_data_points",
        _count_metrics,
    ),
    Signal(
        "logs",
        "opentelemetry.proto.collector.logs.v1.LogsService",
        ExportLogsServiceRequest,
        ExportLogsServiceResponse,
        "rejected_log_records",
        _count_logs,
    ),
)
