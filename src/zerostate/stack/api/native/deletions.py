"""Preview and deletion of traces and log records.

Queries are sent in the body, because proxies and the audit log record URLs.
"""

import asyncio
import json
import logging
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, final

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.errors import (
    InvalidQueryError,
    QueryDeadlineError,
    StoreUnavailableError,
    TraceNotFoundError,
)
from zerostate.stack.access.audit import record_deletion
from zerostate.stack.api.jaeger.summaries import summarise
from zerostate.stack.api.native.logs import log_json, log_query
from zerostate.stack.api.native.schemas import DeletionPreview, DeletionStatus
from zerostate.stack.api.params import parse_duration_ns
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.api.time_range import parse_time_ns
from zerostate.stack.api.trace_ids import find_trace_id
from zerostate.stack.deletion import Deleter
from zerostate.stack.deletion.deleter import Progress
from zerostate.stack.deletion.preview import matching_traces
from zerostate.stack.deletion.remaining_copies import forwarded_copies, other_mentions
from zerostate.stack.pipelines.components import Pipeline
from zerostate.stack.running import RunningSpans, live_reader
from zerostate.stack.store import LogQuery, Store, TraceQuery
from zerostate.stack.store.capabilities.erasure import (
    SAMPLE_SIZE,
    Deletion,
    DeletionDeniedError,
    KeySet,
)
from zerostate.stack.store.model.records import END_OF_TIME_NS
from zerostate.stack.traceql import parse
from zerostate.stack.traceql.syntax import SpansetExpression

MAX_KEYS: Final = 100_000
"""Maximum number of traces or distinct log records per deletion: 3.6 MB of JSON."""

MAX_BODY_BYTES: Final = 8 << 20

PREVIEW_TIMEOUT_S: Final = 600.0
"""Longer than the timeout of a search, because a preview must scan all data."""

WAIT_S: Final = 10.0
"""How long a response waits for the deletion to complete."""

_TIMES: Final = ("start", "end", "since")
_LOG_FILTERS: Final = (
    *("words", "exclude", "service", "logger", "severity", "attributes", "traceId"),
    *_TIMES,
)
_KEY: Final = re.compile(r"[0-9a-fA-F]{32}")

_log: Final = logging.getLogger(__name__)


@final
class DeletionsApi:
    def __init__(
        self,
        store: Store,
        running: RunningSpans,
        deleter: Deleter | None,
        unsearched_files: Callable[[], list[str]],
        pipelines: Sequence[Pipeline] = (),
    ) -> None:
        """`deleter` is None in a read-only stack."""
        self._store = store
        self._running = running
        self._deleter = deleter
        self._unsearched_files = unsearched_files
        self._pipelines = pipelines
        # A preview occupies a query thread for minutes.
        self._preview_slot = asyncio.Lock()

    def routes(self) -> list[BaseRoute]:
        posts = {
            "/api/zs/delete/preview/traces": self._preview_traces,
            "/api/zs/delete/preview/logs": self._preview_logs,
            "/api/zs/delete": self._delete,
        }
        return [
            *(Route(p, v3_errors(h), methods=["POST"]) for p, h in posts.items()),
            Route("/api/zs/delete/{deletion_id}", v3_errors(self._status)),
        ]

    async def _preview_traces(self, request: Request) -> Response:
        params = await _parameters(request, ("query", *_TIMES))
        if not params.get("query", "").strip():
            raise InvalidQueryError("'query' is required; {} selects all traces")
        spans = parse(params["query"]).root
        if not isinstance(spans, SpansetExpression):
            raise InvalidQueryError(
                "expected a TraceQL query that selects spans, got a metrics query"
            )
        start_ns, end_ns = self._range_ns(params)
        query = TraceQuery(
            traceql=spans,
            start_min_ns=start_ns,
            start_max_ns=end_ns,
            timeout_s=PREVIEW_TIMEOUT_S,
        )
        reader = self._store.reader
        async with self._preview_slot:
            try:
                ids = await matching_traces(reader, self._running, query, MAX_KEYS + 1)
            except QueryDeadlineError as error:
                raise _timeout() from error
            live, shown = live_reader(reader, self._running), ids[:SAMPLE_SIZE]
            stored = await reader.outlined_traces(shown)
            traces = [stored.get(key) or await live.trace(key) for key in shown]
        sample = sorted(filter(None, traces), key=lambda trace: -trace.start_ns)
        return self._preview(
            dict.fromkeys(ids, 1),
            [summarise(t, with_root_duration=False) for t in sample],
            await forwarded_copies(self._store, self._pipelines, {"traces", "logs"}),
        )

    async def _preview_logs(self, request: Request) -> Response:
        params = await _parameters(request, _LOG_FILTERS)
        query = await self._log_query(params)
        remaining = await forwarded_copies(self._store, self._pipelines, {"logs"})
        async with self._preview_slot:
            try:
                matches = await self._store.eraser.find_logs(query, MAX_KEYS + 1)
                # With further filters, the aim is not to erase the text everywhere.
                if params.keys() == {"words"}:
                    remaining += await other_mentions(
                        self._store, self._running, query.words, PREVIEW_TIMEOUT_S
                    )
            except QueryDeadlineError as error:
                raise _timeout() from error
        sample = list(map(log_json, matches.sample))
        return self._preview(matches.counts, sample, remaining)

    async def _log_query(self, params: QueryParams) -> LogQuery:
        start_ns, end_ns = self._range_ns(params)
        filters = QueryParams({k: v for k, v in params.items() if k not in _TIMES})
        query = replace(
            log_query(filters, self._running.clock.wall_ns()),
            start_ns=start_ns,
            end_ns=end_ns,
            timeout_s=PREVIEW_TIMEOUT_S,
        )
        if query == LogQuery(timeout_s=PREVIEW_TIMEOUT_S):
            raise InvalidQueryError(
                "specify words, a filter or a time range of the records to delete"
            )
        lists = {
            "words": query.words,
            "exclude": query.excluded_words,
            "attributes": query.tags,
        }
        for name, values in lists.items():
            if name in params and not values:
                raise InvalidQueryError(f"'{name}' must not be empty")
        if text := params.get("traceId"):
            trace_id = await find_trace_id(self._store.reader, "traceId", text)
            query = replace(query, trace_id=trace_id)
        return replace(query, searches_attributes=True)

    def _range_ns(self, params: QueryParams) -> tuple[int, int]:
        """Parse the time range. Unlike in a search, both ends are open by default."""
        start_ns, end_ns = 0, END_OF_TIME_NS
        if since := params.get("since"):
            now_ns = self._running.clock.wall_ns()
            start_ns = max(0, now_ns - parse_duration_ns("since", since))
        if start := params.get("start"):
            start_ns = max(start_ns, parse_time_ns("start", start))
        if end := params.get("end"):
            end_ns = parse_time_ns("end", end)
        if end_ns <= start_ns:
            raise InvalidQueryError(
                "the start of the time range must be before its end"
            )
        return start_ns, end_ns

    def _preview(
        self, counts: dict[bytes, int], sample: list[Any], remaining: list[str]
    ) -> Response:
        keys = list(counts)[:MAX_KEYS]
        return json_response(
            DeletionPreview(
                count=sum(counts[key] for key in keys),
                keys=[key.hex() for key in keys],
                truncated=len(counts) > MAX_KEYS,
                sample=sample,
                unsearched=self._unsearched_files(),
                remaining=remaining,
            )
        )

    async def _delete(self, request: Request) -> Response:
        body = await _json_object(request, ("traces", "logs", "history", "logFilters"))
        deletion = Deletion(_keys(body, "traces"), _keys(body, "logs"))
        if not isinstance(erases_history := body.get("history", False), bool):
            raise InvalidQueryError("'history' must be true or false")
        if not (deletion.traces or deletion.logs or erases_history):
            raise InvalidQueryError("'traces' or 'logs' must list the keys to delete")
        if self._deleter is None:
            raise InvalidQueryError(
                "cannot delete data: the stack is running with --read-only"
            )
        await self._store.eraser.authorise(deletion)
        intent = self._deleter.new_intent(deletion)
        intent.erases_history = erases_history
        if "logFilters" in body:
            query = await self._log_query(_log_filters(body["logFilters"]))
            end_ns = min(query.end_ns, intent.requested_ns)
            intent.late_logs = replace(query, end_ns=end_ns)

        def audit(outcome: str) -> None:
            record_deletion(
                request.scope,
                id=intent.id,
                outcome=outcome,
                traces=len(deletion.traces),
                logs=len(deletion.logs),
                **({"history": True} if erases_history else {}),
            )

        def audit_end(outcome: str) -> None:
            try:
                audit(outcome)
            except StoreUnavailableError as error:
                _log.error("%s", error)  # the message is complete

        audit("started")
        try:
            progress: Progress = await self._deleter.submit(
                intent, lambda: audit_end("failed" if progress.denial else "completed")
            )
        except StoreUnavailableError:
            audit_end("failed")
            raise
        return await self._report(progress)

    async def _status(self, request: Request) -> Response:
        name = request.path_params["deletion_id"]
        if not self._deleter or name not in self._deleter.progress:
            raise TraceNotFoundError(
                f"this stack has no deletion {name[:80]!r} from the last 24 hours"
            )
        return await self._report(self._deleter.progress[name])

    async def _report(self, progress: Progress) -> Response:
        with suppress(TimeoutError):
            await asyncio.wait_for(progress.completed.wait(), WAIT_S)
        if progress.denial:
            raise DeletionDeniedError(
                f"deletion {progress.intent.id} was abandoned, and some of its data may "
                f"remain: {progress.denial}"
            )
        is_complete = progress.completed.is_set()
        status = DeletionStatus(
            id=progress.intent.id,
            complete=is_complete,
            problem="" if is_complete else progress.problem,
            unsearched=self._unsearched_files(),
        )
        if progress.removed_logs is not None:
            status["deletedLogs"] = progress.removed_logs
        return json_response(status)


def _timeout() -> QueryDeadlineError:
    return QueryDeadlineError(
        f"the search did not finish in {PREVIEW_TIMEOUT_S:g} s; delete one time range "
        "at a time"
    )


async def _json_object(request: Request, names: tuple[str, ...]) -> dict[str, object]:
    """Read the body. Unknown fields are rejected: ignoring a filter would delete more."""
    body = bytearray()
    async for chunk in request.stream():
        body += chunk
        if len(body) > MAX_BODY_BYTES:
            raise InvalidQueryError(f"the body exceeds {MAX_BODY_BYTES >> 20} MiB")
    try:
        document = json.loads(body)
    except (ValueError, RecursionError):
        document = None
    if not isinstance(document, dict):
        raise InvalidQueryError("the body must be a JSON object")
    for name in (*document.keys() - set(names), *request.query_params):
        raise InvalidQueryError(
            f"{name[:80]!r} is not supported; the body may have {', '.join(names)}"
        )
    return document


async def _parameters(request: Request, names: tuple[str, ...]) -> QueryParams:
    return _as_parameters(await _json_object(request, names))


def _log_filters(filters: object) -> QueryParams:
    if not isinstance(filters, dict) or filters.keys() - set(_LOG_FILTERS):
        raise InvalidQueryError("'logFilters' must be the body of a preview of logs")
    return _as_parameters(filters)


def _as_parameters(document: dict[str, object]) -> QueryParams:
    params = {}
    for name, value in document.items():
        text = json.dumps(value) if isinstance(value, dict | int) else value
        if not isinstance(text, str) or not text.strip():
            raise InvalidQueryError(f"'{name}' must be a non-empty string")
        params[name] = text
    return QueryParams(params)


def _keys(body: dict[str, object], name: str) -> KeySet:
    keys = body.get(name, [])
    if (
        not isinstance(keys, list)
        or len(keys) > MAX_KEYS
        or not all(isinstance(key, str) and _KEY.fullmatch(key) for key in keys)
        # All records without a trace would match.
        or "0" * 32 in keys
    ):
        raise InvalidQueryError(
            f"'{name}' must be a list of at most {MAX_KEYS:,} keys of 32 hex digits, "
            "as a preview returns them"
        )
    return KeySet(map(bytes.fromhex, keys))
