"""Registry of the supported components, under their OpenTelemetry Collector names."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from zerostate.stack.otlp.attribute_changes import PipelineSignal
from zerostate.stack.pipelines.consumer import Consumer, SpanAccounting
from zerostate.stack.pipelines.exporters import (
    debug_exporter,
    file_exporter,
    otlp_exporter,
)
from zerostate.stack.pipelines.exporters.debug import DebugSettings, LoggingSettings
from zerostate.stack.pipelines.exporters.file import FileSettings
from zerostate.stack.pipelines.exporters.otlp_grpc import OtlpGrpcSettings
from zerostate.stack.pipelines.exporters.otlp_http import OtlpHttpSettings
from zerostate.stack.pipelines.extensions.basic_auth import BasicAuthSettings
from zerostate.stack.pipelines.extensions.bearer_token import BearerTokenSettings
from zerostate.stack.pipelines.extensions.file_storage import FileStorageSettings
from zerostate.stack.pipelines.extensions.health_check import HealthCheckSettings
from zerostate.stack.pipelines.extensions.remote_sampling import RemoteSamplingSettings
from zerostate.stack.pipelines.processors.attributes import (
    AttributeActions,
    AttributesSettings,
    ResourceActions,
    ResourceSettings,
)
from zerostate.stack.pipelines.processors.filter import Filter, FilterSettings
from zerostate.stack.pipelines.processors.memory_limiter import (
    MemoryLimiter,
    MemoryLimiterSettings,
)
from zerostate.stack.pipelines.processors.probabilistic_sampler import (
    ProbabilisticSampler,
    ProbabilisticSamplerSettings,
)
from zerostate.stack.pipelines.processors.redaction import Redaction, RedactionSettings
from zerostate.stack.pipelines.processors.resource_detection import (
    ResourceDetection,
    ResourceDetectionSettings,
)
from zerostate.stack.pipelines.processors.tail_sampling import (
    TailSampling,
    TailSamplingSettings,
)
from zerostate.stack.pipelines.processors.transform import Transform, TransformSettings
from zerostate.stack.pipelines.receivers.otlp import OtlpSettings
from zerostate.stack.pipelines.receivers.zipkin import ZipkinSettings
from zerostate.stack.pipelines.stats import ExporterStats


@dataclass(frozen=True, slots=True)
class ComponentType:
    """A component type: its settings class and its factory.

    Attributes:
        settings: The settings dataclass.
        processor: Processor factory, called with the component id, its settings, the
            next consumer and the pipeline's accounting.
        spooling_processor: Like `processor`, for processors that also take a spool path.
        exporter: Exporter factory, called with the settings, the exporter's counters
            and a function that maps a storage extension ("" for the data directory) to
            a queue path.
        supports_logs: Whether the component can be used in a logs pipeline.
        supports_metrics: Likewise, for a metrics pipeline.
    """

    settings: type[object]
    processor: (
        Callable[[str, Any, Consumer[Any], SpanAccounting], Consumer[Any]] | None
    ) = None
    spooling_processor: (
        Callable[[str, Any, Consumer[Any], SpanAccounting, Path], Consumer[Any]] | None
    ) = None
    exporter: (
        Callable[[Any, ExporterStats, Callable[[str], Path]], Consumer[Any]] | None
    ) = None
    supports_logs: bool = True
    supports_metrics: bool = True


@dataclass(frozen=True, slots=True)
class Component:
    """A configured component. `id` is, for example, ``otlp`` or ``otlp/second``."""

    id: str
    kind: ComponentType
    settings: object


@dataclass(frozen=True, slots=True)
class Pipeline:
    id: str
    receivers: tuple[Component, ...]
    processors: tuple[Component, ...]
    exporters: tuple[Component, ...]
    signal: PipelineSignal = "traces"


@dataclass(frozen=True, slots=True)
class NoSettings:
    """Settings of a component that has none."""


OTLP: Final = ComponentType(OtlpSettings)

STORE: Final = ComponentType(NoSettings)
"""The exporter that writes to the local store."""

SPAN_METRICS: Final = ComponentType(NoSettings, supports_logs=False)
"""The connector that computes span metrics before sampling."""

FILE_STORAGE: Final = ComponentType(FileStorageSettings)

_OTLP_GRPC: Final = ComponentType(OtlpGrpcSettings, exporter=otlp_exporter)
_OTLP_HTTP: Final = ComponentType(OtlpHttpSettings, exporter=otlp_exporter)
_RESOURCE_DETECTION: Final = ComponentType(ResourceDetectionSettings, ResourceDetection)

KINDS: Final[Mapping[str, Mapping[str, ComponentType]]] = {
    "receivers": {
        "otlp": OTLP,
        "zipkin": ComponentType(ZipkinSettings, supports_logs=False),
    },
    "processors": {
        "attributes": ComponentType(AttributesSettings, AttributeActions),
        "filter": ComponentType(FilterSettings, Filter, supports_metrics=False),
        "memory_limiter": ComponentType(MemoryLimiterSettings, MemoryLimiter),
        "probabilistic_sampler": ComponentType(
            ProbabilisticSamplerSettings, ProbabilisticSampler, supports_metrics=False
        ),
        "redaction": ComponentType(RedactionSettings, Redaction),
        "resource": ComponentType(ResourceSettings, ResourceActions),
        "resource_detection": _RESOURCE_DETECTION,
        "resourcedetection": _RESOURCE_DETECTION,
        "tail_sampling": ComponentType(
            TailSamplingSettings,
            spooling_processor=TailSampling,
            supports_logs=False,
            supports_metrics=False,
        ),
        "transform": ComponentType(
            TransformSettings, Transform, supports_metrics=False
        ),
    },
    "exporters": {
        "debug": ComponentType(DebugSettings, exporter=debug_exporter),
        "file": ComponentType(FileSettings, exporter=file_exporter),
        "logging": ComponentType(LoggingSettings, exporter=debug_exporter),
        "otlp": _OTLP_GRPC,
        "otlp_grpc": _OTLP_GRPC,
        "otlp_http": _OTLP_HTTP,
        "otlphttp": _OTLP_HTTP,
        "zerostate": STORE,
    },
    "connectors": {},
    "extensions": {
        "basicauth": ComponentType(BasicAuthSettings),
        "bearertokenauth": ComponentType(BearerTokenSettings),
        "file_storage": FILE_STORAGE,
        "health_check": ComponentType(HealthCheckSettings),
        "remote_sampling": ComponentType(RemoteSamplingSettings),
    },
}

BUILT_IN_PROCESSORS: Final = frozenset({"adaptive_sampling", "batch", "queue_batch"})
"""Processors whose functionality is built into the stack."""

METRICS_CONNECTORS: Final = frozenset(
    {"servicegraph", "service_graph", "spanmetrics", "span_metrics"}
)
"""Connectors whose metrics the stack already derives from the stored spans."""

SENDERS: Final = (_OTLP_GRPC, _OTLP_HTTP)

LOCAL_EXPORTER_NAME: Final = "zerostate"
"""Exporter name that refers to this stack, as in ``otlp/zerostate``.

A standard Collector, which lacks `STORE`, can use the same file to send spans here.
"""
