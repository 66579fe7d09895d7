"""``zerostate trace delete`` and ``zerostate logs --delete``."""

import asyncio
import json
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from time import monotonic
from typing import Final, Literal, TypeAlias

from zerostate.cli.failures import EXIT_ENVIRONMENT, EXIT_OK, EXIT_TASK
from zerostate.cli.output import json_errors, print_json, print_notes, print_text
from zerostate.cli.query import open_query
from zerostate.cli.responses import parse_response
from zerostate.cli.trace import search
from zerostate.errors import ConfigError, InvalidQueryError, QueryError
from zerostate.stack.api.native.schemas import DeletionPreview, DeletionStatus

Signal = Literal["traces", "logs"]

SampleLines: TypeAlias = Callable[[list[dict[str, object]]], Iterable[str]]

_PREVIEW_TIMEOUT_S: Final = 1_300.0
"""Twice the stack's timeout, because a preview may wait for another."""

_PROBLEM_WAIT_S: Final = 120.0
"""How long the command waits for a deletion whose attempts fail."""

_HISTORY: Final = (
    "the error history and the text of all incidents that have outlived their spans "
    "or are damaged"
)

_TRACE_ID: Final = re.compile(r"(?:0x)?([0-9a-fA-F]{32})")
_DATE: Final = re.compile(r"\d{4}-\d\d-\d\d")


def traceql_of(text: str) -> str:
    """Return `text`, or the query for a trace if it is a complete trace id."""
    if match := _TRACE_ID.fullmatch(text.strip()):
        return f'{{ trace:id = "{match[1].lower()}" }}'
    return text


def time_of(text: str | None) -> str | None:
    """Return `text`, or 00:00 UTC of that day if it is a date."""
    return f"{text}T00:00:00Z" if text and _DATE.fullmatch(text) else text


def trace_lines(sample: list[dict[str, object]]) -> Iterable[str]:
    return search.lines_of(map(search.TraceSummary.parse, sample), has_header=True)


def delete(  # the command's options
    signal: Signal,
    filters: Mapping[str, object],
    *,
    url: str,
    is_confirmed: bool,
    is_dry_run: bool,
    as_json: bool,
    erases_history: bool = False,
    sample_lines: SampleLines = trace_lines,
) -> int:
    """Preview, confirm and delete, in as many rounds as the stack's limit requires.

    A filter of None is not set. The stack rejects empty ones, such as unset variables.
    """
    deleted, code = 0, EXIT_OK
    statuses: list[DeletionStatus] = []
    extra = f", and {_HISTORY}" if erases_history else ""
    with json_errors(as_json=as_json):
        if not (is_confirmed or is_dry_run or sys.stdin.isatty()):
            raise ConfigError(
                "cannot prompt for confirmation, because standard input is not a "
                "terminal; check the matches with --dry-run, then pass --yes"
            )
        while True:
            preview = asyncio.run(_preview(url, signal, filters))
            unsearched, count = preview["unsearched"], preview["count"]
            lines = list(_preview_lines(signal, preview, sample_lines))
            if erases_history:
                lines.append(f"also selected: {_HISTORY}")
            # With --json, standard output is reserved for the result.
            (print_notes if as_json else print_text)(lines)
            if is_dry_run or not (count or erases_history):
                break
            if not is_confirmed and not _confirm(signal, count, extra):
                print_notes(["cancelled"])
                code = EXIT_TASK
                break
            body = _body(signal, preview, filters, erases_history=erases_history)
            status = asyncio.run(_delete(url, body))
            count = status.get("deletedLogs", count) if signal == "logs" else count
            deleted, unsearched = deleted + count, status["unsearched"]
            statuses.append(status)
            if not as_json:
                amount = _deleted_amount(signal, count, status)
                print_text([f"deleted {amount}{extra} ({status['id']})"])
            if not preview["truncated"]:
                break
    print_notes(f"warning: not searched: {file}" for file in unsearched)
    remaining = preview.get("remaining", [])
    print_notes(f"warning: not deleted: {place}" for place in remaining)
    if as_json:
        result = _result(deleted, statuses, unsearched) | {"remaining": remaining}
        print_json(preview if is_dry_run else result)
    return code or (EXIT_ENVIRONMENT if unsearched or remaining else EXIT_OK)


def _body(
    signal: Signal,
    preview: DeletionPreview,
    filters: Mapping[str, object],
    *,
    erases_history: bool,
) -> dict[str, object]:
    body: dict[str, object] = {signal: preview["keys"], "history": erases_history}
    if signal == "logs" and filters.get("words"):
        body["logFilters"] = filters
    return body


def _result(
    deleted: int, statuses: list[DeletionStatus], unsearched: list[str]
) -> dict[str, object]:
    ids = [status["id"] for status in statuses]
    result = {"deleted": deleted, "deletions": ids, "unsearched": unsearched}
    if all("deletedLogs" in status for status in statuses):
        result["deletedLogs"] = sum(status["deletedLogs"] for status in statuses)
    return result


async def _preview(
    url: str, signal: Signal, filters: Mapping[str, object]
) -> DeletionPreview:
    async with open_query(url, deletes=True) as query:
        response = await query.request(
            f"/api/zs/delete/preview/{signal}",
            content=json.dumps({k: v for k, v in filters.items() if v is not None}),
            timeout_s=_PREVIEW_TIMEOUT_S,
        )
    return parse_response(DeletionPreview, response, "a preview", "stack")


async def _delete(url: str, body: Mapping[str, object]) -> DeletionStatus:
    async with open_query(url, deletes=True) as query:
        status = _status(
            await query.request("/api/zs/delete", content=json.dumps(body))
        )
        name, shown, healthy_s = status["id"], None, monotonic()
        while not status["complete"]:
            if (problem := status["problem"]) != shown:
                shown = problem
                print_notes([f"deletion {name}: {problem or 'in progress'}"])
            if not problem:
                healthy_s = monotonic()
            elif monotonic() - healthy_s > _PROBLEM_WAIT_S:
                raise QueryError(
                    f"deletion {name} is incomplete: {problem}. The stack keeps "
                    f"retrying; see {query.base_url}/api/zs/delete/{name}"
                )
            try:
                status = _status(await query.request(f"/api/zs/delete/{name}"))
            except QueryError as error:
                if isinstance(error, InvalidQueryError) and name in str(error):
                    # The stack has abandoned the deletion.
                    raise
                raise QueryError(
                    f"{error}; deletion {name} is recorded, and continues whenever "
                    "the stack runs"
                ) from error
    return status


def _status(response: object) -> DeletionStatus:
    return parse_response(DeletionStatus, response, "a deletion", "stack")


def _preview_lines(
    signal: Signal, preview: DeletionPreview, sample_lines: SampleLines
) -> Iterator[str]:
    count, sample = preview["count"], preview["sample"]
    if not count:
        yield f"no matching {'traces' if signal == 'traces' else 'log records'}"
        return
    yield from sample_lines(sample)
    shown = f", {len(sample)} shown" if len(sample) < count else ""
    if preview["truncated"]:
        yield f"matched: more than {_amount(signal, count)}{shown}; deleting takes several rounds"
    else:
        yield f"matched: {_amount(signal, count)}{shown}"


def _confirm(signal: Signal, count: int, extra: str) -> bool:
    related = ", including log records and exemplars" if signal == "traces" else ""
    sys.stderr.write(
        f"Permanently delete {_amount(signal, count)}{related}{extra}? [y/N] "
    )
    sys.stderr.flush()
    return sys.stdin.readline().strip().lower() in {"y", "yes"}


def _deleted_amount(signal: Signal, count: int, status: DeletionStatus) -> str:
    logs = status.get("deletedLogs", 0) if signal == "traces" else 0
    return _amount(signal, count) + (f" and {_amount('logs', logs)}" if logs else "")


def _amount(signal: Signal, count: int) -> str:
    noun = "trace" if signal == "traces" else "log record"
    return f"{count:,} {noun}{'' if count == 1 else 's'}"
