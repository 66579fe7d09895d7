"""The first thing to check for an incident, chosen by its strongest evidence."""

import re
from collections.abc import Sequence
from typing import Final

from zerostate.trace_analysis.incidents.episodes.episode import Episode
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.search.suspect import PLACES, Mechanism
from zerostate.trace_analysis.incidents.shared.facts import shorten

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
    "broker_client": "Check that the message broker is running and reachable, and read its log.",
    "job": "Find out why those jobs take so long, or give them workers of their own.",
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
    Mechanism.STALLED_CALLER: (
        "Check whether {cause} was short of CPU time: its usage, its limit and other "
        "processes on its host. If it was not, check the network of that host."
    ),
    Mechanism.CONCURRENCY_LIMIT: "Check the number of workers of {cause}.",
    Mechanism.MORE_LOAD: _LOAD,
    Mechanism.SATURATION: _CPU,
    Mechanism.NAME_RESOLUTION: "Check the DNS resolver of the callers.",
    Mechanism.CACHE_MISSES: "Check whether the cache was emptied, or its keys changed.",
}

_BY_MESSAGE: Final = {
    r"deadlock|lock (wait )?timeout|database is locked": (
        "Find the transaction or thread that held the lock, and end or shorten it."
    ),
    r"access denied for user|authentication failed|"
    r"invalid[ _](login|password|(client_)?credentials)": (
        "Check whether the rejected credentials changed or expired, "
        "and update them in the client that sends them."
    ),
    r"read.?only (transaction|replica|database)": (
        "Check whether the database was made read-only, or writes go to a replica."
    ),
    r"(unknown|no such) (column|table)|(column|relation) \S+ does not exist": (
        "Check whether a migration of the database schema is missing."
    ),
    r"no space left|disk (is )?full": "Free disk space, and find what used it.",
    r"certificate (has expired|verify failed)": (
        "Check the expiry, the names and the issuer of the certificate."
    ),
    r"too many (connections|clients)": _POOL,
}
"""Advice for errors that name their own condition, by a pattern of lower-case words."""

_BY_SYMPTOM: Final = {
    (Effect.SLOW, Signal.OWN): (
        "Profile that operation in {cause}, or add spans to it, "
        "and check whether its settings or its input changed."
    ),
    (Effect.SLOW, Signal.CALL): (
        "Check the load on {cause}, and the network latency between it and its callers."
    ),
    (Effect.FAILING, Signal.CALL): (
        "Check the status of {cause}, and whether it or the calls to it changed."
    ),
}
"""Advice for a symptom that was measured on the cause itself."""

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


def advice_for(
    episode: Episode, claims: Sequence[str], messages: Sequence[str] = ()
) -> str:
    """Return the advice on what to check first for an incident.

    Args:
        episode: The main episode of the incident.
        claims: The kinds of fact that the reasons claim, best first.
        messages: The errors and log messages that the brief quotes, best first.
    """
    by_message = _for_messages(messages)
    if episode.mechanism is Mechanism.DEPLOYMENT:
        return f"{by_message} {_RELEASE}".lstrip()
    cause, series = episode.causes[0].name, episode.chart.series
    by_symptom = (
        _BY_SYMPTOM.get((episode.effect, series.signal))
        if series.subsystem == cause
        else None
    )
    candidates = (
        *map(_BY_CLAIM.get, claims),
        _BY_MECHANISM.get(episode.mechanism),
        by_message,
        # The caller's exception only reports that its dependency failed.
        by_symptom if episode.effect is Effect.FAILING else None,
        *map(_BY_QUOTATION.get, claims),
        by_symptom,
    )
    template = next(filter(None, candidates), _BY_EFFECT[episode.effect])
    return template.format(cause=shorten(cause))


def _for_messages(messages: Sequence[str]) -> str:
    for message in messages:
        words = message.lower()
        for pattern, advice in _BY_MESSAGE.items():
            if re.search(rf"\b(?:{pattern})", words):
                return advice
    return ""
