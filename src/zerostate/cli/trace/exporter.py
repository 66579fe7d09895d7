"""``zerostate trace export``: write stored traces to a file."""

import json
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import IO, Final, Self, final

from zerostate.cli.failures import EXIT_OK
from zerostate.cli.options import FileFormat
from zerostate.cli.output import needs_ascii_json, print_bytes, print_notes
from zerostate.cli.query import QueryClient, open_query, trace_prefix
from zerostate.cli.text import format_count
from zerostate.cli.trace.search import Conditions, search_page
from zerostate.errors import (
    ConfigError,
    OutputError,
    QueryError,
    TraceNotFoundError,
)

MAX_TRACE_BYTES: Final = 256 << 20
"""Maximum JSON size of an exported trace, matching the importer's limit."""

PAGE_SIZE: Final = 1_000


async def export(
    trace_ids: Sequence[str],
    *,
    query: str,
    limit: int,
    output: Path | None,
    file_format: FileFormat,
    url: str,
) -> int:
    """Export traces to `output`, or to stdout, and return the exit code.

    `trace_ids` may be unique prefixes. The TraceQL `query` adds up to `limit` traces,
    or all if that is 0.

    Raises:
        ConfigError: No trace is selected, or protobuf would be written to a terminal.
        InvalidQueryError: An id or `query` is invalid.
        TraceNotFoundError: A trace is not stored. Earlier traces have been written.
        QueryError: The stack is unreachable.
        OutputError: `output` cannot be written.
    """
    if not trace_ids and not query:
        raise ConfigError("no traces selected; pass trace ids or --query")
    if (
        output is None
        and file_format is FileFormat.OTLP_PROTOBUF
        and sys.stdout.isatty()
    ):
        raise ConfigError("cannot write protobuf to a terminal; use -o FILE")
    prefixes = [trace_prefix(trace_id) for trace_id in trace_ids]
    async with open_query(url) as client:
        if query:
            prefixes += await _matching_ids(client, query, limit)
        with TraceWriter(output, file_format) as writer:
            for trace_id in dict.fromkeys(prefixes):
                writer.write(await fetch_trace(client, trace_id, file_format))
    if output is not None:
        print_notes(
            [f"{format_count(writer.trace_count, 'trace')} written to {output}"]
        )
    return EXIT_OK


async def _matching_ids(client: QueryClient, query: str, limit: int) -> list[str]:
    """Return the ids of the newest matching traces, or of all if `limit` is 0."""
    conditions, token = Conditions(traceql=query), ""
    ids: list[str] = []
    while True:
        size = min(limit - len(ids), PAGE_SIZE) if limit else PAGE_SIZE
        matches, is_partial, token = await search_page(
            client, conditions, 0, size, token
        )
        ids += (match.trace_id for match in matches)
        if is_partial and not token and not client.warning:
            print_notes(["the search timed out; matching traces may be missing"])
        if not token or 0 < limit <= len(ids):
            break
    if not ids:
        raise TraceNotFoundError("no traces match the query")
    if token:
        print_notes([f"more than {limit:,} traces may match; use --limit 0 for all"])
    return ids


async def fetch_trace(
    client: QueryClient, trace_id: str, file_format: FileFormat
) -> object:
    """Fetch a raw trace as JSON for `TraceWriter`; raise `TraceNotFoundError` if absent."""
    is_jaeger = file_format is FileFormat.JAEGER
    path, raw = ("/api/traces", "raw") if is_jaeger else ("/api/v3/traces", "rawTraces")
    try:
        response = await client.request(
            f"{path}/{trace_id}", {raw: "true"}, max_bytes=MAX_TRACE_BYTES
        )
    except TraceNotFoundError as exc:
        raise TraceNotFoundError(f"trace {trace_id} not found") from exc
    match response:
        case {"data": [trace]} | {"result": trace}:
            return trace
    raise QueryError("invalid response from the stack: expected a trace")


@final
class TraceWriter:
    """Context manager that writes traces to one file.

    The file is created on the first write and finalised when the block exits.
    """

    def __init__(self, output: Path | None, file_format: FileFormat) -> None:
        self.trace_count = 0
        self._output = output
        self._file: IO[bytes] | None = None
        self._format = file_format

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failure: object, *_rest: object) -> None:
        try:
            if failure is None and self._format is FileFormat.JAEGER:
                self._write_bytes(b"\n]}\n")
        finally:
            if self._file is not None:
                self._file.close()

    def write(self, trace: object) -> None:
        is_ascii = self._output is None and needs_ascii_json()
        text = json.dumps(trace, ensure_ascii=is_ascii, allow_nan=False).encode()
        match self._format:
            case FileFormat.JAEGER:
                self._write_bytes(
                    (b",\n" if self.trace_count else b'{"data": [\n') + text
                )
            case FileFormat.OTLP_JSON:
                self._write_bytes(text + b"\n")
            case FileFormat.OTLP_PROTOBUF:
                from zerostate.stack.otlp import decode_json  # noqa: PLC0415  # only needed for protobuf

                # Concatenated requests parse as one, because protobuf merges repeated
                # fields.
                self._write_bytes(decode_json(text).batch.payload)
        self.trace_count += 1

    def _write_bytes(self, data: bytes) -> None:
        if self._output is None:
            print_bytes(data)
            return
        try:
            if self._file is None:
                self._file = self._output.open("wb")
            self._file.write(data)
            self._file.flush()
        except (OSError, ValueError) as exc:
            reason = getattr(exc, "strerror", None) or exc
            raise OutputError(f"{self._output}: {reason}") from exc
