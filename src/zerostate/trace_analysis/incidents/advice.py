"""The first thing to check for an incident, chosen by its strongest evidence."""

from collections.abc import Sequence
from typing import Final

from zerostate.trace_analysis.incidents.blame import PLACES, Mechanism
from zerostate.trace_analysis.incidents.episodes import Episode
from zerostate.trace_analysis.incidents.tracks import Effect
from zerostate.trace_analysis.incidents.wording.facts import shorten

_RELEASE: Final = "Review what this release changed, and consider rolling it back."
_REACHABLE: Final = "Check that {cause} is running and reachable, and read its log."
_LOAD: Final = "Find the source of the added requests, and limit them or add capacity."
_POOL: Final = "Find what holds the connections, and check the size of the pool."
_CPU: Final = "Check what uses the CPU, and how much of it the process may use."
_MEMORY: Final = "Check the memory limit of the process, and look for a leak."
_MESSAGE: Final = "Move that message aside, or make its consumer handle it."
_EXITS: Final = "Read the last log records before each restart."

_BY_CLAIM: Final = {
    "shared_value": "Check what is different about the requests with that value.",
    "shared_version": _RELEASE,
    "blocker": "Find out why the blocking call ran, and shorten or reschedule it.",
    "table": "Check those queries for a lock, a missing index or a changed plan.",
    "line": "Review that line, and what it calls.",
    "dependency": _REACHABLE,
    "peer": "Check the state of {cause}, and read its log.",
    "retries": "Limit the retries, and add a backoff.",
    "poison_message": _MESSAGE,
    "blocked_partition": _MESSAGE,
    "restarts": _EXITS,
    "saturated_restarts": _EXITS,
    "saturated_connection_pool": _POOL,
    "saturated_cpu": _CPU,
    "saturated_cpu_throttling": _CPU,
    "saturated_host_cpu": _CPU,
    "saturated_event_loop": "Look for synchronous work, or for a lack of CPU time.",
    "saturated_garbage_collection": _MEMORY,
    "saturated_memory": _MEMORY,
    "surge": _LOAD,
    "route": _LOAD,
    "client": _LOAD,
}

_BY_MECHANISM: Final[dict[Mechanism | None, str]] = {
    **dict.fromkeys(PLACES, "Compare it with the healthy ones, or take it out of use."),
    Mechanism.POOL: _POOL,
    Mechanism.STOPPED: _REACHABLE,
    Mechanism.BLOCKED: "Look for a lock or a pause in {cause}.",
    Mechanism.STALLED_CALLER: "Check the CPU, the host and the network of {cause}.",
    Mechanism.CONCURRENCY_LIMIT: "Check the number of workers of {cause}.",
    Mechanism.MORE_LOAD: _LOAD,
    Mechanism.SATURATION: _CPU,
    Mechanism.NAME_RESOLUTION: "Check the DNS resolver of the callers.",
    Mechanism.CACHE_MISSES: "Check whether the cache was emptied, or its keys changed.",
}

_EXCEPTION: Final = "Read that exception in full, and find what raises it."

_BY_QUOTATION: Final = {
    "exception": _EXCEPTION,
    "driver": _EXCEPTION,
    "log": "Read those log records in full, and the ones just before them.",
}
"""Advice for quoted evidence. A measurement or a mechanism is more specific."""

_BY_EFFECT: Final = {
    Effect.SLOW: "Check the load on {cause}, and where a slow trace spends its time.",
    Effect.MORE_CALLS: "Find the code that makes the added calls.",
    Effect.FAILING: "Read the full error, and check what changed in {cause}.",
    Effect.REJECTING: "Check whether the credentials, limits or routes of {cause} changed.",
    Effect.HANGING: "Find what the unfinished requests wait for.",
    Effect.LOGGING: "Read the new log records of {cause}.",
    Effect.SILENT: _REACHABLE,
}


def advice_for(episode: Episode, claims: Sequence[str]) -> str:
    """Return one sentence, given the kinds of fact that the reasons claim, best first."""
    if episode.mechanism is Mechanism.DEPLOYMENT:
        return _RELEASE
    quoted = (_BY_QUOTATION[each] for each in claims if each in _BY_QUOTATION)
    fallback = next(quoted, _BY_EFFECT[episode.effect])
    general = _BY_MECHANISM.get(episode.mechanism, fallback)
    template = next((_BY_CLAIM[each] for each in claims if each in _BY_CLAIM), general)
    name, kind, _ = episode.causes[0]
    return template.format(
        cause="the database" if kind == "database" else shorten(name)
    )
