"""The components that the stack has, under the names of the OpenTelemetry Collector."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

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
    """

    settings: type[object]
    processor: Callable[[str, Any, Consumer, Books], Consumer] | None = None
    holder: Callable[[str, Any, Consumer, Books, Path], Consumer] | None = None
    exporter: (
        Callable[[Any, ExporterAccount, Callable[[str], Path]], Consumer] | None
    ) = None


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
            ProbabilisticSamplerSettings, ProbabilisticSampler
        ),
        "redaction": Kind(RedactionSettings, Redaction),
        "tail_sampling": Kind(TailSamplingSettings, holder=TailSampling),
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
