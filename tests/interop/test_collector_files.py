"""The Collector validates the configurations in our docs and deployment files."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from architecture.markdown import blocks
from architecture.repository import ROOT, documents
from interop.collector_program import collector_program

pytestmark = pytest.mark.collector

SECTIONS = {"receivers", "processors", "exporters", "connectors", "extensions"}
"""Component sections of a Collector configuration."""

UNSUPPORTED_EXTENSIONS = {"jaeger_storage", "remote_sampling"}
"""Extensions that only Jaeger or the stack supports."""


def files() -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the name and content of each Collector configuration."""
    sources = [
        (path.name, path.read_text())
        for path in sorted((ROOT / "deployments").rglob("*.y*ml"))
    ]
    sources += [
        (f"{path.name}:{block.line}", block.text)
        for path in documents()
        for block in blocks(path)
        if block.language == "yaml"
    ]
    for name, text in sources:
        # Only Compose knows this tag.
        for file in yaml.safe_load_all(text.replace(": !override", ":")):
            if (
                isinstance(file, dict)
                and file.keys() <= {*SECTIONS, "service"}
                and UNSUPPORTED_EXTENSIONS.isdisjoint(file.get("extensions", {}))
            ):
                yield name, file


def completed(file: dict[str, Any]) -> dict[str, Any]:
    """Complete a configuration fragment so that a Collector can load it.

    As docs/operate/pipelines.md describes, an OTLP exporter replaces the ``zerostate`` exporter.
    """
    file = {"exporters": {"debug": None}, "receivers": {"otlp": None}, **file}
    exporters = file["exporters"]
    if "zerostate" in exporters:
        exporters["otlp_grpc/zerostate"] = exporters.pop("zerostate")
    if "otlp_grpc/zerostate" in exporters:
        exporters["otlp_grpc/zerostate"] = {"endpoint": "127.0.0.1:4317"}
    # Unlike the stack, the Collector requires the protocols to be listed.
    if file["receivers"].get("otlp", ...) is None:
        file["receivers"]["otlp"] = {"protocols": {"grpc": None, "http": None}}
    pipeline_of_all = {
        "receivers": list(file["receivers"]),
        "processors": list(file.get("processors", ())),
        "exporters": list(exporters),
    }
    service = file.setdefault("service", {"pipelines": {"traces": pipeline_of_all}})
    for pipeline in service["pipelines"].values():
        pipeline["exporters"] = [
            "otlp_grpc/zerostate" if name == "zerostate" else name
            for name in pipeline["exporters"]
        ]
    return file


@pytest.mark.parametrize(
    "file", [pytest.param(file, id=name) for name, file in files()]
)
def test_collector_validates_configuration(
    file: dict[str, Any], tmp_path: Path
) -> None:
    path = tmp_path / "config.yaml"
    path.write_text(yaml.safe_dump(completed(file)))
    result = subprocess.run(
        [collector_program(), "validate", f"--config={path}"],
        env={**os.environ, "LOG_FILES": "/var/log/*.log", "CLICKHOUSE_PASSWORD": "x"},
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )

    assert result.returncode == 0, result.stderr
