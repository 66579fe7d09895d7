"""Validation of the documentation's examples, links and generated files."""

import gzip
import json
import os
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from configparser import ConfigParser
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from urllib.parse import unquote

import pytest
import yaml
import zstandard
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from architecture import commands
from architecture.markdown import Block, anchors, blocks, links
from architecture.repository import ROOT, documents
from zerostate.semconv.spans import REGISTERED

DOCS = ROOT / "docs"

EXECUTED_DOCUMENTS = [
    ROOT / "README.md",
    # The example of pytest.md is a test module, not a program.
    *sorted(set(DOCS.glob("instrument/*.md")) - {DOCS / "instrument" / "pytest.md"}),
    *(DOCS / "network" / f"{n}.md" for n in ("payment", "peers", "writing-tasks")),
    DOCS / "reference" / "go-api.md",
    DOCS / "reference" / "api.md",
    DOCS / "internals" / "channels.md",
]
"""Documents whose Python blocks are each executed in a separate process."""

SHELL = {"sh", "console", "bash"}
PROSE = {"", "promql", "sql", "text", "traceql"}
TASKS = {"js", "ts"}
"""Languages of the examples that tests/integration/execution/test_documented_builds.py runs as tasks."""

OTLP_ADDRESS = "127.0.0.1:4318"
SPAN_NAME_PATTERN = r"(?:start_as_current_span|tracing\.start_span)\(\s*\"([^\"]+)\""
LIBP2P_WARNING_FILTER = "ignore:websockets.legacy is deprecated:DeprecationWarning"
"""Warning filter from pyproject.toml for an unused py-libp2p transport."""

DECODERS = {None: bytes, "gzip": gzip.decompress, "zstd": zstandard.decompress}


def location(block: Block) -> str:
    return f"{block.path.relative_to(ROOT)}:{block.line}"


def all_blocks(language: set[str], paths: list[Path]) -> list[Block]:
    return [b for path in paths for b in blocks(path) if b.language in language]


@contextmanager
def otlp_receiver() -> Iterator[tuple[str, list[str]]]:
    """Serve OTLP/HTTP on a free port and collect the names of received spans."""
    names: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            data = self.rfile.read(int(self.headers["Content-Length"]))
            body = DECODERS[self.headers["Content-Encoding"]](data)
            traces = b"" if self.path.endswith("/v1/logs") else body
            for resource in ExportTraceServiceRequest.FromString(traces).resource_spans:
                for scope in resource.scope_spans:
                    names.extend(span.name for span in scope.spans)
            self.send_response(200)
            self.end_headers()

        def log_message(self, *args: object) -> None:
            """Suppress the access log."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = Thread(target=server.serve_forever)
        thread.start()
        try:
            yield f"127.0.0.1:{server.server_port}", names
        finally:
            server.shutdown()
            thread.join()


def needs_peers(block: Block) -> bool:
    """Return whether test_jobs.py runs `block` instead."""
    return block.path.name == "api.md" and "zerostate.client" in block.text


def marks_phases(block: Block) -> bool:
    """Return whether `block` is a task, which writes to standard error on purpose."""
    return "::group::" in block.text


@pytest.mark.parametrize(
    "block",
    [
        block
        for block in all_blocks({"python"}, EXECUTED_DOCUMENTS)
        if not needs_peers(block) and not marks_phases(block)
    ],
    ids=location,
)
def test_python_examples_run_and_export_their_spans(
    block: Block, tmp_path: Path
) -> None:
    spans_expected = set(re.findall(SPAN_NAME_PATTERN, block.text))

    with otlp_receiver() as (address, spans_received):
        result = subprocess.run(
            [
                sys.executable,
                "-W",
                "error",
                "-W",
                LIBP2P_WARNING_FILTER,
                "-c",
                block.text.replace(OTLP_ADDRESS, address),
            ],
            env={**os.environ, "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{address}"},
            cwd=tmp_path,
            capture_output=True,
            text=True,
            check=False,
            timeout=60,
        )

    assert (result.returncode, result.stderr) == (0, "")
    assert spans_expected <= set(spans_received)


@pytest.mark.parametrize("block", all_blocks(SHELL, documents()), ids=location)
def test_shell_examples_use_valid_commands(block: Block) -> None:
    for line in block.text.replace("\\\n", " ").splitlines():
        if line.strip() and not line.lstrip().startswith("#"):
            commands.check(line)


@pytest.mark.parametrize("path", documents(), ids=lambda path: path.name)
def test_code_blocks_are_valid_in_a_supported_language(path: Path) -> None:
    for block in blocks(path):
        match block.language:
            case "yaml":
                yaml.safe_load(block.text)
            case "json":
                json.loads(block.text)
            case "toml":
                tomllib.loads(block.text)
            case "ini":
                # An environment file has no section header.
                ConfigParser(interpolation=None).read_string(f"[file]\n{block.text}")
            case "python":
                compile(block.text, location(block), "exec")
            case language:
                assert language in SHELL | PROSE | TASKS, location(block)


@pytest.mark.parametrize("path", documents(), ids=lambda path: str(path.name))
def test_links_resolve(path: Path) -> None:
    broken = []
    for target in links(path):
        if re.match(r"[a-z]+:", target):
            continue  # tests do not fetch external URLs
        file, _, anchor = unquote(target).partition("#")
        destination = (path.parent / file).resolve() if file else path
        if not destination.exists() or (
            anchor
            and destination.suffix == ".md"
            and anchor not in anchors(destination)
        ):
            broken.append(target)

    assert broken == []


def test_runtime_lock_is_subset_of_full_lock() -> None:
    subprocess.run(
        [sys.executable, ROOT / "tools/environment/derive_runtime_lock.py", "--check"],
        check=True,
        timeout=30,
    )


def test_span_reference_lists_exactly_the_registered_spans() -> None:
    reference = (DOCS / "reference" / "span-reference.md").read_text()

    listed = set(re.findall(r"^## `([^`]+)`", reference, flags=re.MULTILINE))

    assert listed == {span.name for span in REGISTERED}
