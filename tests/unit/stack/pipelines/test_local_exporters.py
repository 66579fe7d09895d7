"""The ``file`` and ``debug`` exporters, and exporter checks at startup."""

import asyncio
import os
from pathlib import Path

import pytest

from kit.stack.memory_store import MemoryStore
from kit.stack.pipelines import request
from zerostate.errors import ConfigError
from zerostate.stack.otlp import Span
from zerostate.stack.pipelines import Pipelines, refuse_loops
from zerostate.stack.pipelines.config.configuration import parse_configuration
from zerostate.stack.trace_files import read_trace_file

CONFIGURATION = """
receivers: {otlp: }
exporters:
  tested: SETTINGS
service:
  pipelines:
    traces: {receivers: [otlp], exporters: [tested]}
"""


def export(kind: str, settings: str, *names: str, times: int = 1) -> Pipelines:
    text = CONFIGURATION.replace("SETTINGS", settings).replace("tested", kind)
    runtime = Pipelines(
        parse_configuration(text, Path("c.yaml")).pipelines, MemoryStore()
    )

    async def write() -> None:
        running = asyncio.create_task(runtime.run())
        for _ in range(times):
            spans = (Span(b"\1" * 16, os.urandom(8), name=name) for name in names)
            await runtime.write_protobuf(request(*spans))
        running.cancel()
        await asyncio.wait([running])

    asyncio.run(write())
    return runtime


def names_in(path: Path) -> list[str]:
    with path.open("rb") as file:
        return [
            span.name
            for portion in read_trace_file(file)
            for resource in portion.batch.resource_spans
            for scope in resource.scope_spans
            for span in scope.spans
        ]


@pytest.mark.parametrize(
    "form", ["json", "proto", "json, compression: zstd", "proto, compression: zstd"]
)
def test_file_exporter_output_can_be_imported(tmp_path, form) -> None:
    path = tmp_path / "new" / "spans.json"
    settings = f"{{path: {path}, format: {form}, create_directory: true}}"
    runtime = export("file", settings, "a", "b", times=2)
    assert names_in(path) == ["a", "b"] * 2
    assert runtime.exporters["file"].sent == 4
    export("file", settings, "c")
    assert names_in(path) == ["c"]


def test_file_exporter_rotates_and_deletes_oldest_backup(tmp_path) -> None:
    path = tmp_path / "spans.json"
    settings = f"{{path: {path}, rotation: {{max_megabytes: 1, max_backups: 1}}}}"
    export("file", settings, "x" * 600_000, times=4)
    [old] = set(tmp_path.iterdir()) - {path}
    assert old.name.startswith("spans-2")
    assert names_in(path) == names_in(old) == ["x" * 600_000]


def test_unwritable_file_error_names_the_path() -> None:
    with pytest.raises(ConfigError, match=r"file\.path: cannot write /dev/null/x"):
        export("file", "{path: /dev/null/x}")


def test_create_directory_creates_missing_parent(tmp_path) -> None:
    path = tmp_path / "new" / "spans.json"
    with pytest.raises(ConfigError, match="set create_directory: true"):
        export("file", f"{{path: {path}}}")
    export("file", f"{{path: {path}, create_directory: true}}", "a")
    assert names_in(path) == ["a"]


def test_debug_exporter_samples_and_escapes_output(capsys) -> None:
    settings = "{verbosity: normal, sampling_initial: 1, sampling_thereafter: 0}"
    runtime = export("debug", settings, "a\x1b[31m", times=9)
    lines = capsys.readouterr().err.splitlines()
    assert lines[0] == "debug: spans: 1"
    assert lines[1].startswith(f'"a\\u001b[31m" {"01" * 16} ')
    # The loop may cross a second boundary.
    assert len(lines) in {2, 4}
    assert runtime.exporters["debug"].sent == 9


def test_undefined_queue_storage_is_rejected() -> None:
    queue = "{endpoint: 'http://127.0.0.1', sending_queue: {storage: file_storage/x}}"
    with pytest.raises(ConfigError, match="file_storage/x is not listed in"):
        export("otlp_http", queue)


@pytest.mark.parametrize(
    ("kind", "endpoint"),
    [
        ("otlp", "localhost:4317"),
        ("otlp", "[::1]:4317"),
        ("otlphttp", "http://127.0.0.1:4317"),
    ],
)
def test_exporter_targeting_own_receiver_is_rejected(kind, endpoint) -> None:
    text = CONFIGURATION.replace("SETTINGS", f"{{endpoint: '{endpoint}'}}")
    pipelines = parse_configuration(text.replace("tested", kind), Path("c")).pipelines
    refuse_loops(pipelines, [4318])
    with pytest.raises(ConfigError, match=f"rename it to {kind}/zerostate"):
        refuse_loops(pipelines, [4317, 4318])
    local = text.replace("tested", f"{kind}/zerostate")
    refuse_loops(parse_configuration(local, Path("c")).pipelines, [4317, 4318])
