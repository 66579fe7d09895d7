"""Failed traces, grouped by the origin of their error."""

import asyncio
import hashlib
from collections import Counter, defaultdict
from collections.abc import Hashable, Sequence
from functools import partial
from typing import Final, final

import numpy as np

from zerostate.clock import Clock
from zerostate.stack.diagnosis.error_search import Failures, FailureSearch
from zerostate.stack.diagnosis.error_signature import Failure, Signature
from zerostate.stack.diagnosis.schemas import ErrorGroup, ErrorGroups
from zerostate.stack.diagnosis.trace_sample import AnalysisCache, Window
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store import LogReader, Reader
from zerostate.stack.store.analysis import analysis_of
from zerostate.trace_analysis.error_fingerprint import normalise_message

TREND_STEPS: Final = 30
MAX_SAMPLES: Final = 5

_MAX_QUERY_SIGNATURES: Final = 3
_MAX_OPERATIONS: Final = 2
_IMPACTS: Final = ("request", "handled", "background")


@final
class ErrorGrouper:
    """Groups the failed traces of a window, and caches the results."""

    def __init__(self, reader: Reader, logs: LogReader | None, clock: Clock) -> None:
        self._search = FailureSearch(reader, logs, clock)
        self._cache = AnalysisCache[ErrorGroups](analysis_of(reader), clock)

    async def groups(self, window: Window, service: str = "") -> ErrorGroups:
        body = await self._cache.get(window, "", partial(self._analyse, window))
        if service:
            groups = [
                g for g in body["groups"] if service in (g["service"], g["reportedBy"])
            ]
            body = body | {"groups": groups}
        return body | {"preview": window.is_preview}

    async def _analyse(self, window: Window) -> ErrorGroups:
        failures = await self._search.search(window)
        return {
            "groups": await asyncio.to_thread(_groups, failures, window),
            "startTimeUnixNano": str(window.start_ns),
            "stepNano": str(_step_ns(window)),
            "analysedTraces": len(failures.diagnosed),
            "complete": failures.is_complete,
            "preview": window.is_preview,
        }


def _step_ns(window: Window) -> int:
    return -((window.start_ns - window.end_ns) // TREND_STEPS)


def _groups(failures: Failures, window: Window) -> list[ErrorGroup]:
    members: defaultdict[Hashable, list[int]] = defaultdict(list)
    for index, failure in enumerate(failures.diagnosed):
        members[failure.fingerprint].append(index)
    with CPU_LIMITER:
        groups = [
            _group_json(indices, failures, window) for indices in members.values()
        ]
    groups.sort(key=lambda g: (_IMPACTS.index(g["impact"]), -g["count"], g["id"]))
    return groups


def _group_json(indices: list[int], failures: Failures, window: Window) -> ErrorGroup:
    is_member = np.zeros(len(failures.diagnosed), bool)
    is_member[indices] = True
    rows = np.flatnonzero(is_member[failures.owners])
    owners, weights = failures.owners[rows], failures.weights[rows]
    starts_ns = failures.starts_ns[rows]
    precision = "exact"
    if not failures.undercounted.isdisjoint(indices):
        precision = "lower_bound"
    elif (
        len(rows) > len(indices)
        or not failures.sampled.isdisjoint(indices)
        or (weights != 1).any()
    ):
        precision = "estimated"
    counts = np.bincount(owners, weights)
    shares = {failures.diagnosed[i].trace_id: float(counts[i]) for i in indices}
    members = [failures.diagnosed[index] for index in indices]
    # Evidence of a crash is rare, and explains the other failures.
    members.sort(key=lambda each: (not each.has_orphans, -each.start_ns))
    first = members[0]
    reported_by = window.name_of(first.signature.service)
    steps = (starts_ns.astype(float) - window.start_ns) // _step_ns(window)
    trend = np.bincount(
        steps.clip(0, TREND_STEPS - 1).astype(int), weights, TREND_STEPS
    )
    return {
        "id": hashlib.sha256(repr(first.fingerprint).encode()).hexdigest()[:16],
        "title": first.title,
        "service": reported_by if first.is_own else first.origin["service"],
        "reportedBy": reported_by,
        "operation": _operations(members, shares),
        "message": first.origin["message"],
        "frames": first.frames,
        "impact": min((each.impact for each in members), key=_IMPACTS.index),
        "count": round(float(weights.sum())),
        "precision": precision,
        "trend": trend.round(1).tolist(),
        "firstSeenUnixNano": str(starts_ns.min()),
        "lastSeenUnixNano": str(max(each.start_ns for each in members)),
        "firstVersion": failures.diagnosed[owners[starts_ns.argmin()]].version,
        "traceql": _query(members, shares, window),
        "samples": [
            {
                "traceId": each.trace_id.hex(),
                "spanId": each.origin["spanId"],
                "startTimeUnixNano": str(each.start_ns),
            }
            for each in members[:MAX_SAMPLES]
        ],
    }


def _query(
    members: Sequence[Failure], shares: dict[bytes, float], window: Window
) -> str:
    """Return a TraceQL query for the most frequent origin spans of a group."""
    messages = Counter(each.coarse for each in {each.signature for each in members})
    signatures: Counter[Signature] = Counter()
    for each in members:
        coarse = each.signature.coarse
        varies = each.ignores_message and messages[coarse] > _MAX_QUERY_SIGNATURES
        signatures[coarse if varies else each.signature] += round(shares[each.trace_id])
    conditions = [
        each.terms(window) for each, _ in signatures.most_common(_MAX_QUERY_SIGNATURES)
    ]
    return f"{{ {_any_of(conditions)} }}"


def _any_of(conditions: Sequence[list[str]]) -> str:
    """Join conjunctions. Shared terms are factored out, since comparisons use them as scope."""
    shared = [
        term for term in conditions[0] if all(term in each for each in conditions)
    ]
    rests = [" && ".join(t for t in each if t not in shared) for each in conditions]
    return " && ".join([*shared, f"({' || '.join(rests)})"] if all(rests) else shared)


def _operations(members: Sequence[Failure], shares: dict[bytes, float]) -> str:
    """Name the most frequent operations of a group, without the ids in their paths."""
    varies = len({each.origin["operation"] for each in members}) > 1
    counts: Counter[str] = Counter()
    for each in members:
        name = each.origin["operation"]
        counts[normalise_message(name) if varies else name] += round(
            shares[each.trace_id]
        )
    shown = [name for name, _ in counts.most_common(_MAX_OPERATIONS)]
    return ", ".join(shown + ["…"] * (len(counts) > len(shown)))
