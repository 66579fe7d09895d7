"""Exporter factories for the OpenTelemetry Collector's exporter types."""

from collections.abc import Callable
from pathlib import Path
from typing import TypeAlias

from zerostate.stack.pipelines.consumer import Consumer
from zerostate.stack.pipelines.exporters.debug import DebugExporter, DebugSettings
from zerostate.stack.pipelines.exporters.file import FileExporter, FileSettings
from zerostate.stack.pipelines.exporters.otlp_grpc import GrpcSender, OtlpGrpcSettings
from zerostate.stack.pipelines.exporters.otlp_http import HttpSender, OtlpHttpSettings
from zerostate.stack.pipelines.exporters.queued import DirectExporter, QueuedExporter
from zerostate.stack.pipelines.log_batch import Batch
from zerostate.stack.pipelines.stats import ExporterStats

PathIn: TypeAlias = Callable[[str], Path]
"""Function that maps a storage extension id to the path of an exporter's queue file."""


def otlp_exporter(
    settings: OtlpGrpcSettings | OtlpHttpSettings,
    account: ExporterStats,
    path_in: PathIn,
) -> Consumer[Batch]:
    """Create an OTLP/gRPC or OTLP/HTTP exporter.

    Raises:
        ConfigError: A certificate file is invalid, or the storage extension is not defined.
        StoreError: The queue file cannot be opened.
    """
    sender = (
        HttpSender(settings, account.signal)
        if isinstance(settings, OtlpHttpSettings)
        else GrpcSender(settings, account.signal)
    )
    queue = settings.sending_queue
    if not queue.enabled:
        return DirectExporter(sender, account)
    path = path_in(queue.storage)
    return QueuedExporter(sender, queue, settings.retry_on_failure, account, path)


def debug_exporter(
    settings: DebugSettings, account: ExporterStats, _path_in: PathIn
) -> Consumer[Batch]:
    return DebugExporter(settings, account)


def file_exporter(
    settings: FileSettings, account: ExporterStats, _path_in: PathIn
) -> Consumer[Batch]:
    return FileExporter(settings, account)
