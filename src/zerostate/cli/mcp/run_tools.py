"""The MCP tools that compare runs and search logs; see `server` for the conventions."""

import os
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Any, Final, final

from zerostate.cli.diff.rendering import text_lines
from zerostate.cli.mcp.responses import join_page
from zerostate.cli.query import QueryClient, trace_prefix
from zerostate.cli.responses import check_response
from zerostate.cli.stack import logs
from zerostate.cli.stack.gaps import view_gaps
from zerostate.diff.sources import compare_runs
from zerostate.errors import ConfigError
from zerostate.stack.api.native.schemas import Logs
from zerostate.trace_analysis.gaps.kinds import GapKind
from zerostate.verification.traces import Trace

MAX_RECORDS: Final = 1000

_ID_CHARS: Final = 32


@final
class RunTools:
    def __init__(
        self, stack: Callable[[], AbstractAsyncContextManager[QueryClient]]
    ) -> None:
        self._stack = stack

    async def diff_runs(
        self,
        before: str,
        after: str,
        offset: int = 0,
        *,
        service: str = "",
        environment: str = "",
    ) -> str:
        """Show what a code change did to the queries, calls, errors and time of each test or endpoint.

        before, after: absolute paths of files recorded with zerostate run --output FILE
        or pytest --zerostate-output FILE, which need no running stack; or trace ids.
        Lines that start with ! are regressions, which fail zerostate diff --check.
        service, environment: compare only the traces that involve them. Empty for all.
        offset: number of lines to skip, to continue a truncated response.
        """
        for path in map(os.path.expanduser, (before, after)):
            # Reading a pipe, such as this server's standard input, would stop the server.
            if os.path.exists(path) and not os.path.isfile(path):  # noqa: ASYNC240, PTH110, PTH113  # never raise
                raise ConfigError(f"{path} is not a regular file")
        result = await compare_runs(
            [before], after, self._fetch_trace, service=service, environment=environment
        )
        return join_page((line for line, _ in text_lines(result)), offset)

    async def search_logs(
        self,
        words: str = "",
        since: str = "",
        *,
        exclude: str = "",
        logger: str = "",
        severity: str = "",
        trace_id: str = "",
        service: str = "",
        environment: str = "",
        limit: int = 50,
        offset: int = 0,
    ) -> str:
        """Search log records, and list the newest matches in time order.

        Each line has the time, severity, service, trace id prefix and message.
        words: all must occur, in any case; a phrase in double quotes counts as one.
        exclude: like words, but none may occur. logger: its exact name, or empty for all.
        since: lookback period, such as 15m or 7d. Default: 1h, or no limit with trace_id.
        severity: minimum level: debug, info, warn or error.
        trace_id: trace id or unique prefix. service, environment: empty for all.
        limit: maximum number of records, up to 1000.
        offset: number of lines to skip, to continue a truncated response.
        """
        limit = min(max(limit, 1), MAX_RECORDS)
        filters = {"words": words, "since": since, "severity": severity}
        filters |= {"exclude": exclude, "logger": logger}
        filters |= {"service": service, "environment": environment, "limit": str(limit)}
        async with self._stack() as query:
            if trace_id:
                filters["traceId"] = await _full_trace_id(query, trace_id)
            params = {name: value for name, value in filters.items() if value}
            raw = await query.request("/api/zs/logs", params)
            page = check_response(Logs, raw, "a list of logs")
            records: list[Any] = page["logs"]
            gaps = [] if records else await view_gaps(query, params, GapKind.LOGS)
        lines = [line for line, _ in logs.lines_of(records)]
        if "nextPageToken" in page:
            lines.insert(
                0, "Older records match too; narrow the search or raise limit."
            )
        if "partial" in page:
            lines.insert(
                0, "The search was incomplete; matching records may be missing."
            )
        return join_page(lines or ["no matching log records", *gaps], offset)

    async def _fetch_trace(self, trace_id: str) -> Trace:
        async with self._stack() as query:
            return await query.trace(trace_prefix(trace_id))


async def _full_trace_id(query: QueryClient, trace_id: str) -> str:
    # The logs of a trace may be stored although its spans were not sampled.
    prefix = trace_prefix(trace_id)
    return prefix if len(prefix) == _ID_CHARS else (await query.trace(prefix)).trace_id
