"""Where pipelines end, named as in the OpenTelemetry Collector."""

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
from zerostate.stack.pipelines.stats import ExporterAccount

PathIn: TypeAlias = Callable[[str], Path]
"""Returns the path of an exporter's file in a storage."""


def otlp_exporter(
    settings: OtlpGrpcSettings | OtlpHttpSettings,
    account: ExporterAccount,
    path_in: PathIn,
) -> Consumer[Batch]:
    """Return an exporter to another host.

    Raises:
        ConfigError: A file with a certificate cannot be used, or there is no such storage.
        StoreError: The queue cannot be used.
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
    settings: DebugSettings, account: ExporterAccount, _path_in: PathIn
) -> Consumer[Batch]:
    """Return what writes to the terminal."""
    return DebugExporter(settings, account)


def file_exporter(
    settings: FileSettings, account: ExporterAccount, _path_in: PathIn
) -> Consumer[Batch]:
    """Return what writes to a file.

    Raises:
        ConfigError: It cannot be opened.
    """
    return FileExporter(settings, account)
