"""The OpenTelemetry Collector's configuration file, as far as the stack runs it."""

import os
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final, final

import yaml

from zerostate._base.settings_file import MAX_SETTINGS_BYTES, did_you_mean, read_text
from zerostate.errors import ConfigError
from zerostate.stack.config.yaml_reader import YamlText
from zerostate.stack.pipelines.components import (
    HERE,
    KINDS,
    METRICS,
    OTLP,
    SENDERS,
    STORE,
    UNNEEDED,
    Kind,
    NoSettings,
)
from zerostate.stack.pipelines.receivers.otlp import OtlpSettings
from zerostate.stack.pipelines.settings import SettingsReader

_SECTIONS: Final = (*KINDS, "service")
_PIPELINE_KEYS: Final = ("receivers", "processors", "exporters")
_SERVICE_KEYS: Final = ("extensions", "pipelines", "telemetry")
_SIGNALS: Final = ("traces", "metrics", "logs")

_FOR_LOGS: Final = frozenset({"memory_limiter"})
"""Processors that log records do without: the receivers limit memory by themselves."""

# ${env:NAME}, ${env:NAME:-default}, ${NAME}; $$ is a dollar sign.
_REFERENCE: Final = re.compile(r"\$\$|\$\{(?:env:)?([A-Za-z_]\w*)(?::-([^}]*))?\}")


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
    """What happens to spans, in this order."""

    id: str
    receivers: tuple[Component, ...]
    processors: tuple[Component, ...]
    exporters: tuple[Component, ...]


@dataclass(frozen=True, slots=True)
class Configuration:
    """What the file asks for.

    Attributes:
        pipelines: Those for spans.
        keeps_logs: Whether log records are stored.
        extensions: What serves receivers and exporters.
        left_out: What the file has and the stack does not run, and what it lacks though
            the stack can run without, a sentence each.
    """

    pipelines: tuple[Pipeline, ...]
    extensions: tuple[Component, ...] = ()
    left_out: tuple[str, ...] = ()
    keeps_logs: bool = True


DEFAULT: Final = Configuration(
    (
        Pipeline(
            "traces",
            (Component("otlp", OTLP, OtlpSettings()),),
            (),
            (Component("zerostate", STORE, NoSettings()),),
        ),
    )
)
"""Without a file: what comes is stored as it is."""


def read_configuration(
    path: Path, environ: Mapping[str, str] = os.environ
) -> Configuration:
    """Return what a file asks for.

    Raises:
        ConfigError: It cannot be read, or as for `parse_configuration`.
    """
    text = read_text(path, max_bytes=MAX_SETTINGS_BYTES)
    return parse_configuration(text, path, environ)


def parse_configuration(
    text: str, path: Path, environ: Mapping[str, str] = os.environ
) -> Configuration:
    """Return what a text asks for.

    A component that the stack does not have is left out if it only receives, sends or
    extends. Without a processor, spans would be stored as they must not be.

    Raises:
        ConfigError: Something is wrong with it; names each place, and what was expected.
    """
    return _File(YamlText(text, path), environ).read()


@final
class _File:
    def __init__(self, source: YamlText, environ: Mapping[str, str]) -> None:
        self._source = source
        self._environ = environ
        self._settings = SettingsReader(source, self._expanded)
        self._problems: list[str] = []
        self._left_out: list[str] = []
        self._keeps_logs = False
        self._sections: dict[str, dict[str, yaml.Node | None]] = {}
        self._components: dict[tuple[str, str], Component | None] = {}

    def read(self) -> Configuration:
        source = self._source
        top = source.entries(source.root, _SECTIONS, "the file")
        for name in KINDS:
            self._sections[name] = (
                source.optional_entries(top[name], name) if name in top else {}
            )
        if "service" not in top:
            raise source.error(
                source.root, "service is missing, which names the pipelines"
            )
        service = source.entries(top["service"], (), "service")
        extensions = self._named(service, "extensions", "extensions")
        pipelines = tuple(self._pipelines(service))
        if not pipelines and not self._problems:
            problem = "service: there is no pipeline for traces"
            for name in service.keys() - _SERVICE_KEYS:
                problem += did_you_mean(name, _SERVICE_KEYS)
            self._report(top["service"], problem)
        if self._problems:
            raise ConfigError(*self._problems)
        if not any(one.kind is STORE for pipe in pipelines for one in pipe.exporters):
            self._left_out.append(
                "no pipeline for traces has the exporter zerostate, so none can be "
                "searched here"
            )
        return Configuration(
            pipelines, extensions, tuple(self._left_out), self._keeps_logs
        )

    def _pipelines(self, service: Mapping[str, yaml.Node]) -> Iterator[Pipeline]:
        if "pipelines" not in service:
            return
        found = self._source.entries(service["pipelines"], (), "service.pipelines")
        for name, node in found.items():
            signal = name.partition("/")[0]
            if signal not in _SIGNALS:
                expected = f"expected {', '.join(_SIGNALS)}"
                self._report(node, f"pipeline {name}: {expected}")
            elif signal == "traces":
                if pipeline := self._pipeline(name, node):
                    yield pipeline
            elif signal == "logs" and self._is_for_store(name, node):
                self._keeps_logs = True
            else:
                why = "metrics are not kept"
                if signal == "logs":
                    why = "it has no exporter that keeps logs; zerostate does"
                self._left_out.append(f"pipeline {name}: {why}")

    def _is_for_store(self, name: str, node: yaml.Node) -> bool:
        """Return whether a pipeline stores log records; nothing can be done before that."""
        entries = self._source.entries(node, _PIPELINE_KEYS, f"pipeline {name}")
        exporters = self._named(entries, "exporters", "exporters", "connectors")
        receivers = self._named(entries, "receivers", "receivers", "connectors")
        if not receivers or not any(one.kind is STORE for one in exporters):
            return False
        for one in self._named(entries, "processors", "processors"):
            if one.id.partition("/")[0] not in _FOR_LOGS:
                self._report(node, f"pipeline {name}: {one.id} is for spans only")
        return True

    def _pipeline(self, name: str, node: yaml.Node) -> Pipeline | None:
        """Return a pipeline, or None if it leads nowhere but to metrics."""
        entries = self._source.entries(node, _PIPELINE_KEYS, f"pipeline {name}")
        parts = {
            key: (
                self._named(entries, key, "receivers", "connectors")
                if key == "receivers"
                else self._named(entries, key, "exporters", "connectors")
                if key == "exporters"
                else self._named(entries, key, key)
            )
            for key in _PIPELINE_KEYS
        }
        if not parts["exporters"] and self._is_for_metrics(entries):
            return None
        for key in ("receivers", "exporters"):
            if not parts[key] and not self._problems:
                self._report(node, f"pipeline {name}: none of its {key} is supported")
        return Pipeline(
            name, parts["receivers"], parts["processors"], parts["exporters"]
        )

    def _is_for_metrics(self, entries: Mapping[str, yaml.Node]) -> bool:
        names = [
            self._source.text(item, "exporters")
            for item in self._source.items(entries["exporters"], "exporters")
        ]
        return bool(names) and all(
            one in self._sections["connectors"] and one.partition("/")[0] in METRICS
            for one in names
        )

    def _named(
        self, entries: Mapping[str, yaml.Node], key: str, *sections: str
    ) -> tuple[Component, ...]:
        """Return the components that a list names, from the first section that has each."""
        if key not in entries:
            return ()
        found = []
        for item in self._source.items(entries[key], key):
            name = self._source.text(item, key)
            section = next((one for one in sections if name in self._sections[one]), "")
            if not section:
                known = [one for section in sections for one in self._sections[section]]
                problem = f"{name} is not among the {' or '.join(sections)}"
                self._report(item, problem + did_you_mean(name, known))
            elif component := self._component(section, name, item):
                found.append(component)
        return tuple(found)

    def _component(self, section: str, name: str, used: yaml.Node) -> Component | None:
        if (section, name) not in self._components:
            self._components[section, name] = self._read_component(section, name, used)
        return self._components[section, name]

    def _read_component(
        self, section: str, name: str, used: yaml.Node
    ) -> Component | None:
        kind = KINDS[section].get(name.partition("/")[0])
        if kind is None:
            self._leave_out(section, name, used)
            return None
        node = self._sections[section][name]
        try:
            settings = self._settings.read(kind.settings, node, f"{section}.{name}")
        except ConfigError as error:
            self._problems += error.problems
            return None
        if kind in SENDERS and name.partition("/")[2] == HERE:
            self._left_out.append(
                f"{section}.{name}: keeps spans in this stack and sends them nowhere"
            )
            return Component(name, STORE, NoSettings())
        return Component(name, kind, settings)

    def _leave_out(self, section: str, name: str, used: yaml.Node) -> None:
        if name.partition("/")[0] in UNNEEDED:
            return
        if section == "connectors" and name.partition("/")[0] in METRICS:
            self._left_out.append(
                f"{section}.{name}: /metrics on the page's port has its metrics, of the "
                "spans that are kept; its settings change nothing"
            )
            return
        problem = (
            f"{section}.{name} is not supported; "
            f"there are {_listed(KINDS[section]) or 'none'}"
        )
        if section == "processors":
            self._report(used, problem)
        else:
            self._left_out.append(problem)

    def _report(self, node: yaml.Node, problem: str) -> None:
        self._problems += self._source.error(node, problem).problems

    def _expanded(self, text: str) -> str:
        def value(found: re.Match[str]) -> str:
            name, default = found.groups()
            if name is None:
                return "$"
            if default is None and name not in self._environ:
                unset = (
                    f"the environment variable {name} is not set, and taken as empty"
                )
                if unset not in self._left_out:
                    self._left_out.append(unset)
            return self._environ.get(name) or default or ""

        return _REFERENCE.sub(value, text)


def _listed(names: Iterable[str]) -> str:
    return ", ".join(sorted(names))
