"""The ``state`` of a list of incidents: whether the data allows a judgement."""

import asyncio
from collections.abc import Mapping, Sequence

from zerostate.errors import ZeroStateError
from zerostate.stack.derived.presence import (
    MIN_HISTORY_S,
    MIN_REQUESTS,
    Presence,
    Service,
)
from zerostate.stack.incidents.stopped_environments import NO_DATA_S
from zerostate.stack.store import Reader
from zerostate.stack.task_network.network.idle import are_healthy_peers
from zerostate.trace_analysis.incidents.shared.facts import format_length
from zerostate.units import NS_PER_S


async def has_idle_peers(
    reader: Reader, presence: Presence, first_s: float, now_s: float
) -> bool:
    """Return whether requests are missing only because healthy peers have no tasks."""
    try:
        last_s = await asyncio.to_thread(presence.last_request_s, None, 0, now_s)
        if last_s >= now_s - NO_DATA_S:
            return False
        # The services that stopped last count even if that was before the range.
        first_s = min(first_s, last_s - NO_DATA_S) if last_s else first_s
        services, _ = await asyncio.to_thread(presence.survey, first_s, now_s)
        now_ns = round(now_s * NS_PER_S)
        return await are_healthy_peers(
            reader,
            {each.name for each in services},
            now_ns - NO_DATA_S * NS_PER_S,
            now_ns,
        )
    except ZeroStateError:
        return False  # the state remains unknown


def state_of(
    services: Sequence[Service],
    idle_s: Mapping[str, float],
    service: str,
    environment: str,
) -> tuple[str, str]:
    """Return whether the data of a range allows a judgement, and the reason if it does not."""
    if idle_s:
        length = format_length(min(idle_s.values()))
        names = ", ".join(sorted(filter(None, idle_s)))
        where = f" in {names}" if names else ""
        return (
            "no_data",
            f"No requests have been recorded{where} for {length}, so the present state is unknown.",
        )
    if any(each.is_judged for each in services):
        return "current", ""
    prefix = "There is too little data to detect incidents"
    if services:
        need = (
            f"a service needs {MIN_REQUESTS} requests over at least {MIN_HISTORY_S} s"
        )
        return "too_little_data", f"{prefix}: {need}."
    missing = "requests"
    if service:
        missing += f" for the service {service!r}"
    if environment:
        missing += f" in the environment {environment!r}"
    return "too_little_data", f"{prefix}: the time range has no {missing}."
