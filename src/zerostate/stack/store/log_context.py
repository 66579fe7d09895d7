"""The log records before and after a record from the same process, in any store."""

from dataclasses import dataclass, replace
from hashlib import blake2b
from operator import itemgetter
from typing import Final, NamedTuple

from zerostate.errors import QueryDeadlineError
from zerostate.stack.store.model.logs import (
    LogPage,
    LogQuery,
    LogReader,
    StoredLog,
    resource_members,
)
from zerostate.stack.store.model.records import END_OF_TIME_NS
from zerostate.units import NS_PER_S

WINDOW_NS: Final = 3600 * NS_PER_S
"""The time searched on each side. Otherwise the first line of a process would scan all data."""

MAX_SIMULTANEOUS: Final = 10_000
"""The number of a service's records with one timestamp among which a record is looked for."""

DIGEST_BYTES: Final = 8


class LogId(NamedTuple):
    """The timestamp of a record and a hash of its content. Identical records share an id."""

    time_ns: int
    digest: bytes


@dataclass(frozen=True, slots=True)
class LogContext:
    """A record and its neighbours, oldest first. If `is_partial`, some may be missing."""

    before: tuple[StoredLog, ...]
    log: StoredLog
    after: tuple[StoredLog, ...]
    is_partial: bool


def log_id(log: StoredLog) -> LogId:
    # The order of attributes depends on the columns of the segment that has the record.
    attributes = tuple(sorted(log.record.attributes, key=itemgetter(0)))
    content = (
        replace(log.record, attributes=attributes),
        log.origin.scope,
        sorted(resource_members(log.origin.resource)),
    )
    digest = blake2b(ascii(content).encode(), digest_size=DIGEST_BYTES).digest()
    return LogId(log.record.time_ns, digest)


async def find_context(
    logs: LogReader, service: str, wanted: LogId, lines: int, duplicate: int = 0
) -> LogContext | None:
    """Return up to `lines` records on each side of a record, or None if it is not found.

    They have its resource, and the order of a search. `duplicate` selects among identical
    records, of which the newest is 0.

    Raises:
        QueryDeadlineError: The search for the record itself timed out.
    """
    time_ns = wanted.time_ns
    instant = LogQuery(service=service, start_ns=time_ns, end_ns=time_ns)
    page = await logs.find(replace(instant, limit=MAX_SIMULTANEOUS))
    found = [log for log in page.logs if log_id(log) == wanted][duplicate:]
    if not found:
        if page.is_partial:
            raise QueryDeadlineError("the search for the log record timed out")
        return None
    log, resource = found[0], found[0].origin.resource
    members = resource_members(resource)
    own = [e for e in page.logs if resource_members(e.origin.resource) == members]
    at = next(index for index, each in enumerate(own) if each is log)
    # Both lists start with the nearest record.
    before, after = own[at + 1 :][:lines], own[:at][::-1][:lines]
    has_gap = page.after is not None and len(before) < lines

    process = replace(instant, resource=resource)
    earlier = later = LogPage(())
    if len(before) < lines and time_ns > 0 and not has_gap:
        start_ns, limit = max(0, time_ns - WINDOW_NS), lines - len(before)
        earlier = await logs.find(
            replace(process, start_ns=start_ns, end_ns=time_ns - 1, limit=limit)
        )
    if len(after) < lines and time_ns < END_OF_TIME_NS:
        end_ns, limit = min(END_OF_TIME_NS, time_ns + WINDOW_NS), lines - len(after)
        process = replace(process, oldest_first=True)
        later = await logs.find(
            replace(process, start_ns=time_ns + 1, end_ns=end_ns, limit=limit)
        )
    return LogContext(
        (*before, *earlier.logs)[::-1],
        log,
        (*after, *later.logs),
        has_gap or any(each.is_partial for each in (page, earlier, later)),
    )
