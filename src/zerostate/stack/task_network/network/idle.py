"""The distinction between peers that have no tasks and peers that have stopped."""

from collections.abc import Collection
from dataclasses import replace
from typing import Final

from zerostate.stack.store import Reader, StoredSpan, TraceQuery
from zerostate.stack.task_network.network.connections import (
    SPAN_NAMES,
    connections_of,
    emitter_id,
)

MAX_CHECKS: Final = 1_000
"""Maximum spans read per name, newest first."""

MAX_SERVICES: Final = 256
"""The size of the largest group. Each service needs a query."""


async def are_healthy_peers(
    reader: Reader, services: Collection[str], first_ns: int, last_ns: int
) -> bool:
    """Return whether all `services` are peers, and the checks of a period found no fault.

    Peers prove nothing about another application that sends to the same stack.
    """
    recent = TraceQuery(start_min_ns=first_ns, start_max_ns=last_ns, limit=MAX_CHECKS)
    checks: list[StoredSpan] = []
    for name in SPAN_NAMES:
        checks += (await reader.find_spans(replace(recent, operation=name))).spans
    unclosed = [each for each in connections_of(checks) if each.closed_ns is None]
    failures = [each.failure_weights for each in unclosed]
    if not failures or any(failures) or len(services) > MAX_SERVICES:
        return False
    for service in set(services) - {each.origin.service_name for each in checks}:
        newest = TraceQuery(service=service, start_max_ns=last_ns, limit=1)
        if not any(map(emitter_id, (await reader.find_spans(newest)).spans)):
            return False
    return True
