"""``zerostate logs --follow``: print log records as they arrive."""

import asyncio
import json
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Final, NamedTuple, final

from zerostate.cli.failures import EXIT_OK
from zerostate.cli.output import print_json, print_lines, print_notes
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.responses import check_response
from zerostate.cli.stack.logs import lines_of
from zerostate.stack.api.native.schemas import Logs

Records = Sequence[Mapping[str, object]]

LATENESS_S: Final = 30
"""Maximum delay of a record for `ByTimestamp`; SDKs export every 1 to 5 s."""

MAX_POLLED: Final = 10_000
"""Maximum number of records per poll of `ByTimestamp`."""

_PAGE_SIZE: Final = 1_000
_POLL_INTERVAL_S: Final = 1.0
_MAX_PAUSE_S: Final = 30.0

_IDLE_RATIO: Final = 4
"""Ratio of the pause to the duration of a poll, which bounds the load on the stack."""


class Poll(NamedTuple):
    records: Records
    """Newest first."""
    is_cut: bool
    """Whether some new records are missing, because of a limit or a timeout."""
    has_more: bool = False


@final
class SeenRecords:
    """The records of the previous poll. Records have no id, so identical ones are counted."""

    def __init__(self, *batches: Records) -> None:
        self._counts: Counter[str] = Counter()
        for records in batches:
            self._counts |= Counter(map(_key, records))

    def fresh(self, records: Records, *, is_complete: bool) -> Records:
        """Return the new ones among `records`, which cover an overlapping time window."""
        counts: Counter[str] = Counter()
        fresh = []
        for record in records:
            counts[key := _key(record)] += 1
            if counts[key] > self._counts[key]:
                fresh.append(record)
        self._counts = counts if is_complete else counts | self._counts
        return fresh


@final
class ByArrival:
    """The records that the store has received since its last `position`."""

    def __init__(self, position: str) -> None:
        self._cursor = {"arrivedAfter": position}

    async def poll(self, query: QueryClient, filters: Mapping[str, str]) -> Poll:
        params = {
            **filters,
            **self._cursor,
            "order": "oldest",
            "limit": str(_PAGE_SIZE),
        }
        page = await _page(query, params)
        if token := page.get("nextPageToken"):
            self._cursor |= {"arrivedUntil": page["position"], "pageToken": token}
        else:
            self._cursor = {"arrivedAfter": page["position"]}
        return Poll(page["logs"][::-1], bool(page.get("partial")), has_more=bool(token))


@final
class ByTimestamp:
    """The new records with recent timestamps, for ClickHouse, which has no order of arrival."""

    def __init__(self) -> None:
        self._polled_s = time.time()
        self.seen = SeenRecords()

    async def poll(self, query: QueryClient, filters: Mapping[str, str]) -> Poll:
        start = datetime.fromtimestamp(self._polled_s - LATENESS_S, UTC)
        self._polled_s = time.time()
        window, last = await _pages(query, {**filters, "start": start.isoformat()})
        is_partial = bool(last.get("partial"))
        records = self.seen.fresh(window, is_complete=not is_partial)
        return Poll(records, is_partial or len(records) >= MAX_POLLED)


async def follow_logs(params: Mapping[str, str], *, url: str, as_json: bool) -> int:
    """Print the newest records and then new ones, until interrupted or stdout is closed."""
    filters = {name: text for name, text in params.items() if name != "since"}
    async with open_query(url) as query:
        newest, source = await _start(query, params, filters)
        poll, busy_s = Poll(newest, is_cut=False), 0.0
        while _print(poll.records, as_json=as_json):
            if not poll.has_more:
                pause_s = min(_IDLE_RATIO * busy_s, _MAX_PAUSE_S)
                await asyncio.sleep(max(_POLL_INTERVAL_S, pause_s))
            started_s, was_cut = time.monotonic(), poll.is_cut
            poll = await source.poll(query, filters)
            busy_s = time.monotonic() - started_s
            if poll.is_cut and not was_cut:
                print_notes(["too many new log records to show all: add filters"])
    return EXIT_OK


async def _start(
    query: QueryClient, params: Mapping[str, str], filters: Mapping[str, str]
) -> tuple[Records, ByArrival | ByTimestamp]:
    """Return the newest records, and the source of those that follow them."""
    first = await _page(query, {**params, "arrivedAfter": "0"})
    if "position" in first:
        return first["logs"], ByArrival(first["position"])
    source = ByTimestamp()
    earlier = (await source.poll(query, filters)).records
    # Again, so that no record falls between the page and the first poll.
    records = (await _page(query, params))["logs"]
    source.seen = SeenRecords(earlier, records)
    return records, source


async def _pages(query: QueryClient, params: Mapping[str, str]) -> tuple[Records, Logs]:
    """Return up to `MAX_POLLED` records, newest first, and the last page."""
    params = {**params, "limit": str(_PAGE_SIZE)}
    records: list[Mapping[str, object]] = []
    while True:
        page = await _page(query, params)
        records += page["logs"]
        is_last = page.get("partial") or len(records) >= MAX_POLLED
        if is_last or "nextPageToken" not in page:
            return records, page
        params["pageToken"] = page["nextPageToken"]


async def _page(query: QueryClient, params: Mapping[str, str]) -> Logs:
    response = await query.request("/api/zs/logs", params)
    return check_response(Logs, response, "a list of logs")


def _print(records: Records, *, as_json: bool) -> bool:
    if as_json:
        return all(map(print_json, reversed(records)))
    return print_lines(lines_of(records))


def _key(record: Mapping[str, object]) -> str:
    return json.dumps(record, sort_keys=True)
