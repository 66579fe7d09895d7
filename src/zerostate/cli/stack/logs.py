"""``zerostate logs``: search and print log records."""

import base64
import json
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, Final

from zerostate.cli.failures import EXIT_OK
from zerostate.cli.output import print_json, print_lines, print_notes
from zerostate.cli.query import open_query
from zerostate.cli.responses import check_response
from zerostate.cli.stack.gaps import view_gaps
from zerostate.cli.stack.log_context import fetch_contexts, marked_lines, merge_contexts
from zerostate.cli.text import columns, display_name
from zerostate.stack.api.native.schemas import Logs, SurroundingLogs
from zerostate.trace_analysis.gaps.kinds import GapKind
from zerostate.units import NS_PER_S

_MAX_COLUMNS: Final = 500
"""Message width limit. ``--json`` output is not truncated."""

_ERROR: Final = 17
_SEVERITIES: Final = ("TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL")


async def show_logs(
    params: Mapping[str, str], *, url: str, as_json: bool, context_lines: int = 0
) -> int:
    async with open_query(url) as query:
        raw = await query.request("/api/zs/logs", params)
        response = check_response(Logs, raw, "a list of logs")
        records = response["logs"]
        gaps = (
            [] if records or as_json else await view_gaps(query, params, GapKind.LOGS)
        )
        contexts = (
            await fetch_contexts(query, records, context_lines) if context_lines else []
        )
    if as_json:
        print_json({**response, "contexts": contexts} if context_lines else response)
        return EXIT_OK
    if gaps:
        print_notes(["no matching log records", *gaps])
    elif not records:
        print_notes(["no matching log records; try a longer --since"])
        print_notes(
            ["if logs are being dropped, the stack reports it in its own output"]
        )
    print_lines(_context_lines(contexts) if contexts else lines_of(records))
    if any(context.get("partial") for context in contexts):
        print_notes(["some surrounding records could not be read"])
    if response.get("partial") and not query.warning:
        print_notes(["the search timed out; matching records may be missing"])
    if "nextPageToken" in response:
        print_notes(
            [f"showing the newest {len(records)} records; increase --limit for more"]
        )
    return EXIT_OK


def _context_lines(contexts: Sequence[SurroundingLogs]) -> Iterator[tuple[str, bool]]:
    runs = merge_contexts(contexts)
    # One table keeps the columns of all runs aligned.
    records = [record for run in runs for record in run.records]
    return marked_lines(runs, lines_of(records[::-1]))


def lines_of(records: Sequence[Mapping[str, object]]) -> Iterator[tuple[str, bool]]:
    """Yield ``(line, is_error)`` for each record, oldest first."""
    rows = [_row(record) for record in reversed(records)]
    lines = columns(rows) if rows else ()
    for record, line in zip(reversed(records), lines, strict=True):
        severity = record.get("effectiveSeverity")
        yield line, isinstance(severity, int) and severity >= _ERROR


def _row(record: Mapping[str, object]) -> tuple[str, ...]:
    time_s = int(str(record.get("timeUnixNano") or 0)) / NS_PER_S
    number = record.get("severityNumber")
    severity = str(record.get("severityText") or record.get("level") or "")
    if isinstance(number, int) and 0 < number <= 4 * len(_SEVERITIES):
        severity = _SEVERITIES[(number - 1) // 4]
    trace_id = str(record.get("traceId") or "")
    return (
        datetime.fromtimestamp(time_s, UTC).strftime("%Y-%m-%d %H:%M:%S.%f")[:-3]
        + " UTC",
        severity,
        display_name(str(record.get("service")), 40),
        trace_id[:8],
        display_name(_message(record), _MAX_COLUMNS, "(empty)"),
    )


def _message(record: Mapping[str, object]) -> str:
    if filled := record.get("message"):
        return str(filled)
    match record.get("body"):
        case {"stringValue": str(text)} if text:
            return text
        case {**value} if value and "stringValue" not in value:
            return json.dumps(_plain(value), ensure_ascii=False)
    return str(record.get("eventName") or "")


def _plain(value: object) -> object:
    """Convert an OTLP/JSON ``AnyValue`` to the form that the UI shows and search matches."""
    match value:
        case {"kvlistValue": {**entries}}:
            pairs: Any = entries.get("values", ())
            return {pair.get("key", ""): _plain(pair.get("value")) for pair in pairs}
        case {"arrayValue": {**entries}}:
            items: Any = entries.get("values", ())
            return list(map(_plain, items))
        case {"intValue": str(digits)}:
            return int(digits)
        case {"bytesValue": str(encoded)}:
            return base64.b64decode(encoded).hex()
        case {**scalar}:
            return next(iter(scalar.values()), None)
    return None
