"""Checks of how the components of a configuration fit together."""

from collections.abc import Container, Iterable, Iterator, Sequence
from urllib.parse import urlsplit

from zerostate._base.loopback import is_loopback
from zerostate.stack.pipelines.components import OTLP, Component, Pipeline
from zerostate.stack.pipelines.exporters.file import FileSettings
from zerostate.stack.pipelines.exporters.otlp_grpc import OtlpGrpcSettings
from zerostate.stack.pipelines.exporters.otlp_http import OtlpHttpSettings
from zerostate.stack.pipelines.extensions.basic_auth import BasicAuthSettings
from zerostate.stack.pipelines.extensions.bearer_token import BearerTokenSettings
from zerostate.stack.pipelines.extensions.remote_sampling import RemoteSamplingSettings


def signal_errors(pipeline: Pipeline) -> Iterator[str]:
    for component in (*pipeline.processors, *pipeline.exporters):
        if pipeline.signal == "logs" and not component.kind.supports_logs:
            yield f"pipeline {pipeline.id}: {component.id} supports only traces"
        elif pipeline.signal == "metrics" and not component.kind.supports_metrics:
            yield f"pipeline {pipeline.id}: {component.id} does not support metrics"
        elif check := getattr(component.settings, "check_signal", None):
            try:
                check(pipeline.signal)
            except ValueError as error:
                yield f"pipeline {pipeline.id}: cannot use {component.id}: {error}"


def storage_errors(pipeline: Pipeline, listed: Container[str]) -> Iterator[str]:
    """Yield an error for each queue whose ``extensions.NAME`` is not in `listed`."""
    for exporter in pipeline.exporters:
        queue = getattr(exporter.settings, "sending_queue", None)
        if (
            queue
            and queue.enabled
            and queue.storage
            and f"extensions.{queue.storage}" not in listed
        ):
            yield (
                f"exporters.{exporter.id}.sending_queue.storage: {queue.storage} is not "
                "listed in service.extensions"
            )


def mixed_file_errors(
    pipelines: Iterable[Pipeline], log_pipelines: Iterable[Pipeline]
) -> set[str]:
    for_traces = {exporter.id for pipe in pipelines for exporter in pipe.exporters}
    return {
        f"exporters.{exporter.id}: with format proto, spans and log records in the same "
        "file are indistinguishable; use a second file exporter for logs"
        for pipe in log_pipelines
        for exporter in pipe.exporters
        if exporter.id in for_traces
        and isinstance(exporter.settings, FileSettings)
        and exporter.settings.format == "proto"
    }


def shared_proto_files(pipeline: Pipeline, others: Iterable[Pipeline]) -> Iterator[str]:
    """Yield a problem for each protobuf file that another signal is also written to."""
    used = {exporter.id for pipe in others for exporter in pipe.exporters}
    for exporter in pipeline.exporters:
        settings = exporter.settings
        is_proto = isinstance(settings, FileSettings) and settings.format == "proto"
        if is_proto and exporter.id in used:
            yield (
                f"exporters.{exporter.id}: with format proto, the signals in one file "
                "are indistinguishable; use a second file exporter for metrics"
            )


def dropped_signals(pipelines: Sequence[Pipeline]) -> Iterator[str]:
    """Yield a warning for each OTLP receiver whose logs or metrics reach no pipeline.

    SDKs send all signals to the endpoint of their traces. If there is such a receiver,
    one without a traces pipeline counts as dedicated to its signals, and is not reported.
    """
    signals: dict[str, set[str]] = {}
    for pipeline in pipelines:
        for receiver in pipeline.receivers:
            if receiver.kind is OTLP:
                signals.setdefault(receiver.id, set()).add(pipeline.signal)
    for name in [each for each in signals if "traces" in signals[each]] or signals:
        if dropped := sorted({"logs", "metrics"} - signals[name]):
            yield (
                f"receivers.{name} drops {' and '.join(dropped)}: no pipeline receives "
                f"them; to store them, add a {' and a '.join(dropped)} pipeline with "
                "this receiver and the zerostate exporter"
            )


def unused_extensions(
    extensions: Iterable[Component], pipelines: Iterable[Pipeline]
) -> Iterator[str]:
    authenticators = {
        auth.authenticator
        for pipeline in pipelines
        for component in (*pipeline.receivers, *pipeline.exporters)
        for protocols in [getattr(component.settings, "protocols", None)]
        for owner in (
            (protocols.grpc, protocols.http) if protocols else [component.settings]
        )
        if (auth := getattr(owner, "auth", None))
    }
    has_sampling = False
    for extension in extensions:
        prefix = f"extensions.{extension.id} has no effect"
        if isinstance(extension.settings, RemoteSamplingSettings):
            if has_sampling:
                yield f"{prefix}: only the first remote_sampling is served"
            has_sampling = True
        elif (
            isinstance(extension.settings, BearerTokenSettings | BasicAuthSettings)
            and extension.id not in authenticators
        ):
            yield f"{prefix}: no receiver or exporter references it in auth.authenticator"


def cleartext_warnings(pipelines: Iterable[Pipeline]) -> Iterator[str]:
    """Yield a warning for each exporter that sends credentials to another host without TLS."""
    exporters = {
        item.id: item.settings for pipe in pipelines for item in pipe.exporters
    }
    for name, settings in exporters.items():
        if isinstance(settings, OtlpHttpSettings) and settings.auth:
            urls = list(settings.urls.values())
        elif isinstance(settings, OtlpGrpcSettings) and settings.auth:
            urls = [] if settings.is_encrypted else [f"http://{settings.target}"]
        else:
            continue
        if any(
            url.scheme == "http" and not is_loopback(url.hostname or "")
            for url in map(urlsplit, urls)
        ):
            yield f"exporters.{name}: its credentials are sent unencrypted; use TLS"
