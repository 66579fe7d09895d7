"""Recognition of the log records that an earlier import has stored."""

import asyncio
import json
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple, final

import numpy as np

from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.responses import check_response
from zerostate.errors import OtlpDecodeError, QueryError
from zerostate.stack.api.native.schemas import Logs
from zerostate.stack.otlp import Attributes, logs_from_json
from zerostate.stack.otlp.editable_logs import LogEntry, decode_entries
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.otlp.model import service_name
from zerostate.stack.otlp.protobuf_decode import attribute_of
from zerostate.stack.store.model.attribute_text import attribute_text

_PAGE_RECORDS: Final = 1_000

_MAX_PAGES: Final = 20
"""Limits the search for one batch among the other records of a busy service."""


class _Batch(NamedTuple):
    first_ns: int
    last_ns: int
    keys: Numbers


@final
class StoredRecords:
    """The records of the stack at `url`. If it cannot be searched, all records are new.

    Records have no ids, and a file may repeat a line. The nth record with some time and
    content is therefore a copy only if the stack has at least n of them.
    """

    def __init__(self, url: str) -> None:
        self._url = url
        self._batches: list[_Batch] = []

    def only_new(self, entries: Sequence[LogEntry]) -> list[LogEntry]:
        """Return the records that the stack lacks, assuming that earlier ones were sent."""
        times_ns = list(map(_time_ns, entries))
        keys = np.array(list(map(_key, entries)), np.int64)
        batch = _Batch(min(times_ns), max(times_ns), keys)
        stored = asyncio.run(self._stored(entries))
        for earlier in self._batches if stored else ():
            if earlier.first_ns <= batch.last_ns and batch.first_ns <= earlier.last_ns:
                stored.subtract(earlier.keys.tolist())
        self._batches.append(batch)
        new = []
        for entry, key in zip(entries, keys.tolist(), strict=True):
            stored[key] -= 1
            if stored[key] < 0:
                new.append(entry)
        return new

    async def _stored(self, entries: Sequence[LogEntry]) -> Counter[int]:
        by_source: dict[tuple[str, str], list[int]] = {}
        for entry in entries:
            file_name = attribute_text(entry.attribute("log.file.name"))
            source = service_name(entry.origin.resource), file_name
            by_source.setdefault(source, []).append(_time_ns(entry))
        stored = Counter[int]()
        # An import needs neither the query API nor a read token.
        with suppress(QueryError, OtlpDecodeError):
            async with open_query(self._url) as query:
                for (service, file_name), times_ns in by_source.items():
                    stored.update(await _search(query, service, file_name, times_ns))
        return stored


async def _search(
    query: QueryClient, service: str, file_name: str, times_ns: Sequence[int]
) -> list[int]:
    params = {
        "service": service,
        # In microseconds.
        "start": str(min(times_ns) // 1000),
        "end": str(max(times_ns) // 1000 + 1),
        "limit": str(_PAGE_RECORDS),
    }
    if file_name:
        params["attributes"] = json.dumps({"log.file.name": file_name})
    keys: list[int] = []
    for _ in range(_MAX_PAGES):
        raw = await query.request("/api/zs/logs", params)
        page = check_response(Logs, raw, "a list of logs")
        groups = [
            {"resource": log.get("resource"), "scopeLogs": [{"logRecords": [log]}]}
            for log in page["logs"]
        ]
        request = json.dumps({"resourceLogs": groups}).encode()
        keys += map(_key, decode_entries(logs_from_json(request, observed_ns=0)))
        if "nextPageToken" not in page:
            break
        params["pageToken"] = page["nextPageToken"]
    return keys


def _time_ns(entry: LogEntry) -> int:
    return entry.message.time_unix_nano or entry.message.observed_time_unix_nano


def _key(entry: LogEntry) -> int:
    """Hash a record by the text of its values, which is all that ClickHouse keeps."""
    attributes = tuple(map(attribute_of, entry.message.attributes))
    origin = _texts(entry.origin.resource.attributes)
    return hash(
        (_time_ns(entry), attribute_text(entry.body), _texts(attributes), origin)
    )


def _texts(attributes: Attributes) -> frozenset[tuple[str, str]]:
    return frozenset((key, attribute_text(value)) for key, value in attributes)
