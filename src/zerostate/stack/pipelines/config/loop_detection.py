"""Detection of exporters that send data back to this stack's receivers."""

from collections.abc import Collection, Iterable
from urllib.parse import urlsplit

from zerostate._base.loopback import is_loopback
from zerostate.errors import ConfigError
from zerostate.stack.pipelines.components import Pipeline
from zerostate.stack.pipelines.exporters.otlp_grpc import OtlpGrpcSettings
from zerostate.stack.pipelines.exporters.otlp_http import OtlpHttpSettings
from zerostate.stack.pipelines.log_batch import ITEM_NAMES


def refuse_loops(pipelines: Iterable[Pipeline], ports: Collection[int]) -> None:
    """Raise ConfigError if an exporter targets one of `ports` on loopback.

    Such an exporter would circulate every span forever.
    """
    for pipeline in pipelines:
        for exporter in pipeline.exporters:
            match exporter.settings:
                case OtlpHttpSettings() as settings:
                    address = settings.urls[pipeline.signal]
                case OtlpGrpcSettings() as settings:
                    address = f"//{settings.target}"
                case _:
                    continue
            url = urlsplit(address)
            if url.port in ports and is_loopback(url.hostname or ""):
                kind = exporter.id.partition("/")[0]
                raise ConfigError(
                    f"exporters.{exporter.id}: sends {ITEM_NAMES[pipeline.signal]} back to this stack; "
                    f"rename it to {kind}/zerostate to store them locally"
                )
