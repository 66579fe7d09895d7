"""Parser for the supported subset of the OpenTelemetry Collector configuration."""

import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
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
    STORE,
    Component,
    NoSettings,
    Pipeline,
)
from zerostate.stack.pipelines.config.other_settings import OTHER_SETTINGS
from zerostate.stack.pipelines.config.pipeline_checks import (
    cleartext_warnings,
    dropped_signals,
    mixed_file_errors,
    shared_proto_files,
    signal_errors,
    storage_errors,
    unused_extensions,
)
from zerostate.stack.pipelines.config.references import ReferenceExpander
from zerostate.stack.pipelines.config.secret_checks import bypass_warnings, spool_errors
from zerostate.stack.pipelines.config.structure import normalise
from zerostate.stack.pipelines.exporters.auth import ResolvedAuth
from zerostate.stack.pipelines.exporters.otlp_grpc import OtlpGrpcSettings
from zerostate.stack.pipelines.exporters.otlp_http import OtlpHttpSettings
from zerostate.stack.pipelines.extensions.basic_auth import BasicAuthSettings
from zerostate.stack.pipelines.extensions.bearer_token import BearerTokenSettings
from zerostate.stack.pipelines.receivers.otlp import OtlpSettings
from zerostate.stack.pipelines.settings import SettingsReader
from zerostate.stack.pipelines.span_metrics_routing import is_storing, with_span_metrics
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
        with self._collecting():
            if configuration := self._read():
                return configuration
        raise ConfigError(*dict.fromkeys(self._problems), *self._unset())

    def _unset(self) -> Iterator[str]:
        for name in sorted(self._references.unset):
            yield f"environment variable {name} is not set; using an empty string"

    @contextmanager
    def _collecting(self) -> Iterator[None]:
        """Record the problems of a `ConfigError`, and continue after the block."""
        try:
            yield
        except ConfigError as error:
            self._problems += error.problems

    def _entries(
        self, node: yaml.Node | None, known: tuple[str, ...], what: str
    ) -> dict[str, yaml.Node]:
        """Like `YamlDocument.entries`, but record each unknown key and continue."""
        if isinstance(node, yaml.MappingNode):
            pairs = []
            for pair in node.value:
                with self._collecting():
                    self._source.entries(yaml.MappingNode("", [pair]), known, what)
                    pairs.append(pair)
            node = yaml.MappingNode("", pairs)
        return self._source.entries(node, known, what)

    def _read(self) -> Configuration | None:
        source = self._source
        normalise(source.root, self._settings)
        top = self._entries(source.root, _SECTIONS, "the file")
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
        all_pipelines = with_span_metrics(
            tuple(self._pipelines(service)), self._counting, self._warnings
        )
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
        if self._problems:
            return None
        if not any(is_storing(pipe) for pipe in pipelines):
            self._warnings.append(
                "no traces pipeline uses the zerostate exporter, so traces will not "
                "be searchable on this server"
            )
        warnings = (
            *self._unset(),
            *self._warnings,
            *self._settings.warnings,
            *self._unused(service),
            *unused_extensions(extensions, all_pipelines),
            *cleartext_warnings(all_pipelines),
            *bypass_warnings(all_pipelines),
            *dropped_signals(all_pipelines),
        )
        keeps_logs = any(is_storing(pipe) for pipe in log_pipelines)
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
            pipeline = None
            with self._collecting():
                self._mark_listed(
                    self._source.optional_entries(node, f"pipeline {name}")
                )
                if signal == "metrics":
                    self._metric_nodes[name] = node
                elif signal == "profiles":
                    self._warnings.append(
                        f"pipeline {name} is skipped: profiles are not supported"
                    )
                else:
                    build = self._log_pipeline if signal == "logs" else self._pipeline
                    pipeline = build(name, node)
            if pipeline:
                for problem in (
                    *signal_errors(pipeline),
                    *spool_errors(pipeline),
                    *storage_errors(pipeline, self._listed),
                ):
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
            pipeline = None
            with self._collecting():
                pipeline = self._log_pipeline(name, node, "metrics")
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
        entries = self._entries(node, _PIPELINE_KEYS, f"pipeline {name}")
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
        entries = self._entries(node, _PIPELINE_KEYS, f"pipeline {name}")
        receivers = self._resolve(entries, "receivers", "receivers", "connectors")
        processors = self._resolve(entries, "processors", "processors")
        exporters = self._resolve(entries, "exporters", "exporters", "connectors")
        names = self._names(entries, "exporters")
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
        for key, remedy in _REMEDIES.items():
            listed = self._names(entries, key)
            # An undefined or invalid component has its own error.
            if all(
                each.partition("/")[0] not in KINDS[key]
                and (
                    each in self._sections[key] or each in self._sections["connectors"]
                )
                for each in listed
            ):
                unsupported = f" ({', '.join(listed)})" if listed else ""
                problem = f"none of its {key} is supported{unsupported}; {remedy}"
                self._report(node, f"pipeline {name}: {problem}")
        return Pipeline(name, receivers, processors, exporters)

    def _names(self, entries: Mapping[str, yaml.Node], key: str) -> list[str]:
        items = self._source.items(entries[key], key) if key in entries else ()
        return [self._source.text(item, key) for item in items]

    def _resolve(
        self, entries: Mapping[str, yaml.Node], key: str, *sections: str
    ) -> tuple[Component, ...]:
        """Resolve the component ids listed under `key`, searching `sections` in order."""
        components: list[Component] = []
        items: Iterable[yaml.Node] = ()
        with self._collecting():
            items = self._source.items(entries[key], key) if key in entries else ()
        for item in items:
            name = self._source.text(item, key)
            section = next((s for s in sections if name in self._sections[s]), "")
            if not section:
                known = [each for s in sections for each in self._sections[s]]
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
        settings = None
        with self._collecting():
            settings = self._settings.read(kind.settings, node, f"{section}.{name}")
        if settings is None:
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
