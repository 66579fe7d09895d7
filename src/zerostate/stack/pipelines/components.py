"""The components that the stack has, under the names of the OpenTelemetry Collector."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from zerostate.stack.otlp.attribute_changes import PipelineSignal
from zerostate.stack.pipelines.consumer import Books, Consumer
from zerostate.stack.pipelines.exporters import (
    debug_exporter,
    file_exporter,
    otlp_exporter,
)
from zerostate.stack.pipelines.exporters.debug import DebugSettings
from zerostate.stack.pipelines.exporters.file import FileSettings
from zerostate.stack.pipelines.exporters.otlp_grpc import OtlpGrpcSettings
from zerostate.stack.pipelines.exporters.otlp_http import OtlpHttpSettings
from zerostate.stack.pipelines.extensions.bearer_token import BearerTokenSettings
from zerostate.stack.pipelines.extensions.file_storage import FileStorageSettings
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
from zerostate.stack.pipelines.processors.tail_sampling import (
    TailSampling,
    TailSamplingSettings,
)
from zerostate.stack.pipelines.receivers.otlp import OtlpSettings
from zerostate.stack.pipelines.stats import ExporterAccount


@dataclass(frozen=True, slots=True)
class Kind:
    """A type of component.

    Attributes:
        settings: The dataclass of its settings.
        processor: Makes a processor of its name, its settings, what follows it, and the
            books; None for what is no processor.
        holder: The same for a processor that also needs the path of a file of its own.
        exporter: Makes an exporter of its settings, its account, and what returns the
            path of its own file in a storage extension, or in the stack's directory for "".
        supports_logs: Whether it may be part of a logs pipeline.
    """

    settings: type[object]
    processor: Callable[[str, Any, Consumer[Any], Books], Consumer[Any]] | None = None
    holder: Callable[[str, Any, Consumer[Any], Books, Path], Consumer[Any]] | None = (
        None
    )
    exporter: (
        Callable[[Any, ExporterAccount, Callable[[str], Path]], Consumer[Any]] | None
    ) = None
    supports_logs: bool = True


@dataclass(frozen=True, slots=True)
class Component:
    """One component of the file.

    Attributes:
        id: Its name there: ``otlp``, or ``otlp/second``.
        kind: What it is.
        settings: What it was given, of the type that `kind` names.
    """

    id: str
    kind: Kind
    settings: object


@dataclass(frozen=True, slots=True)
class Pipeline:
    """The components that spans or log records pass through, in this order."""

    id: str
    receivers: tuple[Component, ...]
    processors: tuple[Component, ...]
    exporters: tuple[Component, ...]
    signal: PipelineSignal = "traces"


@dataclass(frozen=True, slots=True)
class NoSettings:
    """A component that needs none."""


OTLP: Final = Kind(OtlpSettings)
"""The receiver."""

STORE: Final = Kind(NoSettings)
"""The exporter that keeps spans here."""

FILE_STORAGE: Final = Kind(FileStorageSettings)
"""The extension that has a directory."""

_OTLP_GRPC: Final = Kind(OtlpGrpcSettings, exporter=otlp_exporter)
_OTLP_HTTP: Final = Kind(OtlpHttpSettings, exporter=otlp_exporter)

KINDS: Final[Mapping[str, Mapping[str, Kind]]] = {
    "receivers": {"otlp": OTLP},
    "processors": {
        "attributes": Kind(AttributesSettings, AttributeActions),
        "filter": Kind(FilterSettings, Filter),
        "memory_limiter": Kind(MemoryLimiterSettings, MemoryLimiter),
        "probabilistic_sampler": Kind(
            ProbabilisticSamplerSettings, ProbabilisticSampler, supports_logs=False
        ),
        "redaction": Kind(RedactionSettings, Redaction),
        "resource": Kind(ResourceSettings, ResourceActions),
        "tail_sampling": Kind(
            TailSamplingSettings, holder=TailSampling, supports_logs=False
        ),
    },
    "exporters": {
        "debug": Kind(DebugSettings, exporter=debug_exporter),
        "file": Kind(FileSettings, exporter=file_exporter),
        "otlp": _OTLP_GRPC,
        "otlp_grpc": _OTLP_GRPC,
        "otlp_http": _OTLP_HTTP,
        "otlphttp": _OTLP_HTTP,
        "zerostate": STORE,
    },
    "connectors": {},
    "extensions": {
        "bearertokenauth": Kind(BearerTokenSettings),
        "file_storage": FILE_STORAGE,
        "remote_sampling": Kind(RemoteSamplingSettings),
    },
}
"""Components by section of the file and by type."""

UNNEEDED: Final = frozenset({"adaptive_sampling", "batch"})
"""Processors whose work the stack does anyway."""

METRICS: Final = frozenset(
    {"servicegraph", "service_graph", "spanmetrics", "span_metrics"}
)
"""Connectors whose metrics the stack has anyway, of the spans that it keeps."""

SENDERS: Final = (_OTLP_GRPC, _OTLP_HTTP)
"""Exporters to other hosts."""

HERE: Final = "zerostate"
"""The name of such an exporter that stands for this stack: in another Collector, which does
not know `STORE`, it sends spans here."""
