"""Parser for the supported subset of the OpenTelemetry Collector configuration."""

import os
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, final

import yaml

from zerostate._base.settings_file import MAX_SETTINGS_BYTES, did_you_mean, read_text
from zerostate.errors import ConfigError
from zerostate.stack.config.yaml_reader import YamlDocument
from zerostate.stack.otlp.attribute_changes import PipelineSignal
from zerostate.stack.pipelines.components import (
    BUILT_IN_PROCESSORS,
    KINDS,
    LOCAL_EXPORTER_NAME,
    METRICS_CONNECTORS,
    OTLP,
    SENDERS,
    SPAN_METRICS,
    STORE,
    Component,
    NoSettings,
    Pipeline,
)
from zerostate.stack.pipelines.exporters.auth import ResolvedAuth
from zerostate.stack.pipelines.exporters.otlp_grpc import OtlpGrpcSettings
from zerostate.stack.pipelines.exporters.otlp_http import OtlpHttpSettings
from zerostate.stack.pipelines.extensions.basic_auth import BasicAuthSettings
from zerostate.stack.pipelines.extensions.bearer_token import BearerTokenSettings
from zerostate.stack.pipelines.other_settings import OTHER_SETTINGS
from zerostate.stack.pipelines.pipeline_checks import (
    cleartext_warnings,
    mixed_file_errors,
    shared_proto_files,
    signal_errors,
    unused_extensions,
)
from zerostate.stack.pipelines.receivers.otlp import OtlpSettings
from zerostate.stack.pipelines.references import ReferenceExpander
from zerostate.stack.pipelines.secret_checks import bypass_warnings, spool_errors
from zerostate.stack.pipelines.settings import SettingsReader
from zerostate.stack.pipelines.structure import normalise
from zerostate.stack.pipelines.unsupported import USE_A_COLLECTOR, unsupported_component

_SECTIONS: Final = (*KINDS, "service")
_PIPELINE_KEYS: Final = ("receivers", "processors", "exporters")
_SERVICE_KEYS: Final = ("extensions", "pipelines", "telemetry")
_SIGNALS: Final = ("traces", "metrics", "logs", "profiles")
_REMEDIES: Final = {
    "receivers": f"add an otlp receiver and {USE_A_COLLECTOR}",
    "exporters": "add the zerostate exporter to store its spans",
}


@dataclass(frozen=True, slots=True)
class Configuration:
    """A parsed Collector configuration.

    Attributes:
        pipelines: The traces pipelines.
        extensions: The enabled extensions.
        left_out: Startup warnings, for example about components and settings without
            effect.
        keeps_logs: Whether log records are stored.
        log_pipelines: The logs pipelines.
        metric_pipelines: The metrics pipelines.
    """

    pipelines: tuple[Pipeline, ...]
    extensions: tuple[Component, ...] = ()
    left_out: tuple[str, ...] = ()
    keeps_logs: bool = True
    log_pipelines: tuple[Pipeline, ...] = ()
    metric_pipelines: tuple[Pipeline, ...] = ()

    @property
    def all_pipelines(self) -> tuple[Pipeline, ...]:
        return (*self.pipelines, *self.log_pipelines, *self.metric_pipelines)


def _default_pipeline(signal: PipelineSignal) -> Pipeline:
    receiver = Component("otlp", OTLP, OtlpSettings())
    exporter = Component("zerostate", STORE, NoSettings())
    return Pipeline(signal, (receiver,), (), (exporter,), signal)


DEFAULT: Final = Configuration(
    (_default_pipeline("traces"),),
    log_pipelines=(_default_pipeline("logs"),),
    metric_pipelines=(_default_pipeline("metrics"),),
)
"""The default configuration, which stores all signals unchanged."""


def read_configuration(
    path: Path, environ: Mapping[str, str] = os.environ
) -> Configuration:
    text = read_text(path, max_bytes=MAX_SETTINGS_BYTES)
    return parse_configuration(text, path, environ)


def parse_configuration(
    text: str, path: Path, environ: Mapping[str, str] = os.environ
) -> Configuration:
    """Parse a configuration.

    Unsupported receivers, exporters and extensions are skipped with a warning. An
    unsupported processor is an error, because skipping it could store data that it
    should remove.

    Raises:
        ConfigError: The configuration is invalid. Each problem is reported with its
            location.
    """
    return _ConfigParser(YamlDocument(text, path), environ).read()


@final
class _ConfigParser:
    def __init__(self, source: YamlDocument, environ: Mapping[str, str]) -> None:
        self._source = source
        self._references = ReferenceExpander(environ)
        self._settings = SettingsReader(
            source, self._references.expand, others=OTHER_SETTINGS
        )
        self._problems: list[str] = []
        self._warnings: list[str] = []
        self._counting: dict[str, str] = {}
        """The ``spanmetrics`` connector of each traces pipeline that exports to one."""
        self._listed: set[str] = set()
        self._sections: dict[str, dict[str, yaml.Node | None]] = {}
        self._components: dict[tuple[str, str], Component | None] = {}
        self._extensions: tuple[Component, ...] = ()
        self._metric_nodes: dict[str, yaml.Node] = {}

    def read(self) -> Configuration:
        source = self._source
        normalise(source.root, self._settings)
        top = source.entries(source.root, _SECTIONS, "the file")
        for name in KINDS:
            self._sections[name] = (
                source.optional_entries(top[name], name) if name in top else {}
            )
        if "service" not in top:
            raise source.error(
                source.root, "missing service section, which defines the pipelines"
            )
        service = source.entries(top["service"], (), "service")
        extensions = self._extensions = self._resolve(
            service, "extensions", "extensions"
        )
        self._mark_listed({"extensions": service.get("extensions")})
        all_pipelines = self._with_span_metrics(tuple(self._pipelines(service)))
        pipelines = tuple(pipe for pipe in all_pipelines if pipe.signal == "traces")
        log_pipelines = tuple(pipe for pipe in all_pipelines if pipe.signal == "logs")
        metrics = () if self._problems else tuple(self._metric_pipelines(all_pipelines))
        all_pipelines += metrics
        if not all_pipelines and not self._problems:
            problem = "service: no traces pipeline is defined"
            for name in service.keys() - _SERVICE_KEYS:
                problem += did_you_mean(name, _SERVICE_KEYS)
            self._report(top["service"], "; ".join([problem, *self._warnings]))
        self._problems += mixed_file_errors(pipelines, log_pipelines)
        unset = [
            f"environment variable {name} is not set; using an empty string"
            for name in sorted(self._references.unset)
        ]
        if self._problems:
            raise ConfigError(*self._problems, *unset)
        if not any(_stores(pipe.exporters) for pipe in pipelines):
            self._warnings.append(
                "no traces pipeline uses the zerostate exporter, so traces will not "
                "be searchable on this server"
            )
        warnings = (
            *unset,
            *self._warnings,
            *self._settings.warnings,
            *self._unused(service),
            *unused_extensions(extensions, all_pipelines),
            *cleartext_warnings(all_pipelines),
            *bypass_warnings(all_pipelines),
        )
        keeps_logs = any(_stores(pipe.exporters) for pipe in log_pipelines)
        return Configuration(
            pipelines, extensions, warnings, keeps_logs, log_pipelines, metrics
        )

    def _unused(self, service: Mapping[str, yaml.Node]) -> Iterator[str]:
        for key in service:
            if key == "telemetry":
                yield "service.telemetry has no effect: the stack serves its own metrics at /metrics"
            elif key not in _SERVICE_KEYS:
                hint = did_you_mean(key, _SERVICE_KEYS)
                yield f"service.{key} has no effect: it is not a known setting{hint}"
        for section, components in self._sections.items():
            container = (
                "service.extensions" if section == "extensions" else "any pipeline"
            )
            for name in components:
                key = "exporters" if section == "connectors" else section
                if f"{key}.{name}" not in self._listed:
                    yield f"{section}.{name} has no effect: it is not listed in {container}"

    def _pipelines(self, service: Mapping[str, yaml.Node]) -> Iterator[Pipeline]:
        if "pipelines" not in service:
            return
        definitions = self._source.entries(
            service["pipelines"], (), "service.pipelines"
        )
        for name, node in definitions.items():
            signal = name.partition("/")[0]
            if signal not in _SIGNALS:
                expected = f"expected {', '.join(_SIGNALS)}"
                self._report(node, f"pipeline {name}: {expected}")
                continue
            self._mark_listed(self._source.optional_entries(node, f"pipeline {name}"))
            if signal == "metrics":
                self._metric_nodes[name] = node
                continue
            if signal == "profiles":
                self._warnings.append(
                    f"pipeline {name} is skipped: profiles are not supported"
                )
                continue
            build = self._log_pipeline if signal == "logs" else self._pipeline
            if pipeline := build(name, node):
                for problem in (*signal_errors(pipeline), *spool_errors(pipeline)):
                    self._report(node, problem)
                yield pipeline

    def _mark_listed(self, lists: Mapping[str, yaml.Node | None]) -> None:
        self._listed.update(
            f"{key}.{item.value}"
            for key, items in lists.items()
            if isinstance(items, yaml.SequenceNode)
            for item in items.value
        )

    def _metric_pipelines(self, others: tuple[Pipeline, ...]) -> Iterator[Pipeline]:
        """Parse the metrics pipelines. A problem only disables one: releases ignored them."""
        for name, node in self._metric_nodes.items():
            valid = dict(self._components)
            try:
                pipeline = self._log_pipeline(name, node, "metrics")
            except ConfigError as error:
                pipeline, self._problems = None, list(error.problems)
            if pipeline:
                self._problems += signal_errors(pipeline)
                self._problems += shared_proto_files(pipeline, others)
            if self._problems:
                reasons = "; ".join(self._problems).replace(f"pipeline {name}: ", "")
                self._warnings.append(f"pipeline {name} is disabled: {reasons}")
                self._problems, self._components = [], valid
            elif pipeline:
                yield pipeline

    def _log_pipeline(
        self, name: str, node: yaml.Node, signal: PipelineSignal = "logs"
    ) -> Pipeline | None:
        """Parse a logs or metrics pipeline; warn and return None if it has to be disabled."""
        entries = self._source.entries(node, _PIPELINE_KEYS, f"pipeline {name}")
        receivers = self._resolve(entries, "receivers", "receivers", "connectors")
        exporters = receivers and self._resolve(
            entries, "exporters", "exporters", "connectors"
        )
        if not (receivers and exporters):
            missing = "exporters" if receivers else "receivers"
            self._warnings.append(
                f"pipeline {name} is disabled: none of its {missing} is supported"
            )
            return None
        processors = self._resolve(entries, "processors", "processors")
        return Pipeline(name, receivers, processors, exporters, signal)

    def _pipeline(self, name: str, node: yaml.Node) -> Pipeline | None:
        """Parse a traces pipeline. Metrics connectors are not included in its exporters."""
        entries = self._source.entries(node, _PIPELINE_KEYS, f"pipeline {name}")
        receivers = self._resolve(entries, "receivers", "receivers", "connectors")
        processors = self._resolve(entries, "processors", "processors")
        exporters = self._resolve(entries, "exporters", "exporters", "connectors")
        listed = (
            self._source.items(entries["exporters"], "exporters")
            if "exporters" in entries
            else ()
        )
        names = [self._source.text(item, "exporters") for item in listed]
        connectors = [
            exporter
            for exporter in names
            if exporter in self._sections["connectors"]
            and exporter.partition("/")[0] in METRICS_CONNECTORS
        ]
        for connector in connectors:
            if connector.startswith("span"):
                self._counting[name] = connector
        if names and names == connectors:
            return Pipeline(name, receivers, processors, ())
        for key, components in (("receivers", receivers), ("exporters", exporters)):
            if not components and not self._problems:
                self._report(
                    node,
                    f"pipeline {name}: none of its {key} is supported; {_REMEDIES[key]}",
                )
        return Pipeline(name, receivers, processors, exporters)

    def _with_span_metrics(
        self, pipelines: tuple[Pipeline, ...]
    ) -> tuple[Pipeline, ...]:
        """Attach ``spanmetrics`` to unsampled pipelines, and drop those left without exporters."""
        is_sampled = any(
            _stores(pipe.exporters) and _samples(pipe) for pipe in pipelines
        )
        result = []
        for pipe in pipelines:
            connector = self._counting.get(pipe.id)
            if connector and is_sampled and pipe.receivers and not _samples(pipe):
                # One instance serves all pipelines, as /metrics has one set of series.
                first = next(iter(self._counting.values()))
                totals = Component(first, SPAN_METRICS, NoSettings())
                result.append(replace(pipe, exporters=(*pipe.exporters, totals)))
            elif pipe.exporters:
                result.append(pipe)
            elif pipe.processors:
                self._warnings.append(
                    f"pipeline {pipe.id}: its processors have no effect, because metrics "
                    "are computed from the stored spans"
                )
        return tuple(result)

    def _resolve(
        self, entries: Mapping[str, yaml.Node], key: str, *sections: str
    ) -> tuple[Component, ...]:
        """Resolve the component ids listed under `key`, searching `sections` in order."""
        if key not in entries:
            return ()
        components = []
        for item in self._source.items(entries[key], key):
            name = self._source.text(item, key)
            section = next(
                (
                    candidate
                    for candidate in sections
                    if name in self._sections[candidate]
                ),
                "",
            )
            if not section:
                known = [
                    defined
                    for section in sections
                    for defined in self._sections[section]
                ]
                problem = f"{name} is not defined in {' or '.join(sections)}"
                self._report(item, problem + did_you_mean(name, known))
            elif component := self._component(section, name, item):
                components.append(component)
        return tuple(components)

    def _component(
        self, section: str, name: str, reference: yaml.Node
    ) -> Component | None:
        if (section, name) not in self._components:
            self._components[section, name] = self._read_component(
                section, name, reference
            )
        return self._components[section, name]

    def _read_component(
        self, section: str, name: str, reference: yaml.Node
    ) -> Component | None:
        kind = KINDS[section].get(name.partition("/")[0])
        if kind is None:
            self._skip_unsupported(section, name, reference)
            return None
        node = self._sections[section][name]
        try:
            settings = self._settings.read(kind.settings, node, f"{section}.{name}")
        except ConfigError as error:
            self._problems += error.problems
            return None
        if kind in SENDERS and name.partition("/")[2] == LOCAL_EXPORTER_NAME:
            self._warnings.append(
                f"{section}.{name}: stores spans in this stack instead of sending them"
            )
            return Component(name, STORE, NoSettings())
        if isinstance(settings, OtlpGrpcSettings | OtlpHttpSettings) and settings.auth:
            auth = self._authenticator(settings.auth.authenticator, name, reference)
            settings = replace(settings, auth=auth)
        return Component(name, kind, settings)

    def _authenticator(
        self, name: str, exporter: str, reference: yaml.Node
    ) -> ResolvedAuth | None:
        for extension in self._extensions:
            settings = extension.settings
            if extension.id == name and (
                isinstance(settings, BearerTokenSettings)
                or (isinstance(settings, BasicAuthSettings) and settings.client_auth)
            ):
                return ResolvedAuth(name, settings)
        self._report(
            reference,
            f"exporters.{exporter}.auth: {name} is not an authenticator in "
            "service.extensions; supported: basicauth with client_auth, bearertokenauth",
        )
        return None

    def _skip_unsupported(self, section: str, name: str, reference: yaml.Node) -> None:
        if name.partition("/")[0] in BUILT_IN_PROCESSORS and section == "processors":
            if self._sections[section][name] is not None:
                self._warnings.append(
                    f"{section}.{name}: its settings have no effect, because this "
                    "function is built into the stack"
                )
            return
        if section == "connectors" and name.partition("/")[0] in METRICS_CONNECTORS:
            self._warnings.append(
                f"{section}.{name}: its settings have no effect; /metrics on the UI port "
                "serves these metrics"
            )
            return
        problem = unsupported_component(section, name, KINDS[section])
        if section == "processors":
            self._report(reference, problem)
        else:
            self._warnings.append(problem)

    def _report(self, node: yaml.Node, problem: str) -> None:
        self._problems += self._source.error(node, problem).problems


def _stores(exporters: Iterable[Component]) -> bool:
    return any(exporter.kind is STORE for exporter in exporters)


def _samples(pipeline: Pipeline) -> bool:
    kinds = {processor.id.partition("/")[0] for processor in pipeline.processors}
    return not kinds.isdisjoint({"probabilistic_sampler", "tail_sampling"})
