"""Failed traces, grouped by the origin of their error."""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Hashable, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np

from zerostate.stack.diagnosis.error_search import Failures, FailureSearch
from zerostate.stack.diagnosis.error_signature import Failure, Signature
from zerostate.stack.diagnosis.schemas import (
    AffectedEndpoint,
    ErrorGroup,
    ErrorGroups,
    Precision,
)
from zerostate.stack.diagnosis.trace_sample import Window
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.trace_analysis.error_fingerprint import normalise_message

TREND_STEPS: Final = 30
MAX_SAMPLES: Final = 5

_MAX_QUERY_SIGNATURES: Final = 3
_MAX_OPERATIONS: Final = 2
_MAX_ENDPOINTS: Final = 10
_MAX_DIGESTS: Final = 5
_IMPACTS: Final = ("request", "job", "logged", "handled", "background")


class Grouping(NamedTuple):
    """The groups of a window, with details by group id that responses omit.

    Attributes:
        digests: The `Failure.digest` of some members.
        examples: The member whose message and frames the group shows.
    """

    body: ErrorGroups
    digests: dict[str, tuple[str, ...]]
    examples: dict[str, Failure]


async def error_groups(search: FailureSearch, window: Window) -> Grouping:
    """Group the failed traces and logged exceptions of a window."""
    return await asyncio.to_thread(_grouping, await search.search(window), window)


def _step_ns(window: Window) -> int:
    return -((window.start_ns - window.end_ns) // TREND_STEPS)


def _grouping(failures: Failures, window: Window) -> Grouping:
    first_ns = int(failures.starts_ns.min(initial=window.start_ns))
    # Log records may precede all spans.
    start_ns = min(window.start_ns, max(first_ns, window.requested_start_ns))
    window = replace(window, start_ns=start_ns)
    members: defaultdict[Hashable, list[int]] = defaultdict(list)
    for index in np.unique(failures.owners).tolist():
        members[failures.diagnosed[index].fingerprint].append(index)
    groups, digests, examples = [], {}, {}
    with CPU_LIMITER:
        for indices in members.values():
            indices.sort(key=lambda index: _precedence(failures.diagnosed[index]))
            groups.append(group := _group_json(indices, failures, window))
            distinct = dict.fromkeys(failures.diagnosed[i].digest for i in indices)
            digests[group["id"]] = tuple(distinct)[:_MAX_DIGESTS]
            examples[group["id"]] = failures.diagnosed[indices[0]]
    groups.sort(key=lambda g: (_IMPACTS.index(g["impact"]), -g["count"], g["id"]))
    body: ErrorGroups = {
        "groups": groups,
        "startTimeUnixNano": str(window.start_ns),
        "stepNano": str(_step_ns(window)),
        "analysedTraces": sum(each.impact != "logged" for each in failures.diagnosed),
        "complete": failures.is_complete,
        "preview": False,
    }
    return Grouping(body, digests, examples)


def _precedence(failure: Failure) -> tuple[bool, int]:
    """Evidence of a crash is rare, and explains the other failures. Then newest first."""
    return not failure.has_orphans, -failure.start_ns


def _group_json(indices: list[int], failures: Failures, window: Window) -> ErrorGroup:
    is_member = np.zeros(len(failures.diagnosed), bool)
    is_member[indices] = True
    rows = np.flatnonzero(is_member[failures.owners])
    owners, weights = failures.owners[rows], failures.weights[rows]
    starts_ns = failures.starts_ns[rows]
    counts = np.bincount(owners, weights)
    precision: Precision = "exact"
    if not failures.undercounted.isdisjoint(indices):
        precision = "lower_bound"
    elif (
        any(counts[i] > 1 and failures.diagnosed[i].impact != "logged" for i in indices)
        or not failures.sampled.isdisjoint(indices)
        or (weights != 1).any()
    ):
        precision = "estimated"
    shares = counts[indices].tolist()
    members = [failures.diagnosed[index] for index in indices]
    first = members[0]
    traced = [each for each in members if each.trace_id]
    reported_by = window.name_of(first.signature.service)
    steps = (starts_ns.astype(float) - window.start_ns) // _step_ns(window)
    trend = np.bincount(
        steps.clip(0, TREND_STEPS - 1).astype(int), weights, TREND_STEPS
    )
    return {
        "id": first.group_id,
        "title": first.title,
        "service": reported_by if first.is_own else first.origin["service"],
        "reportedBy": reported_by,
        "operation": _operations(members, shares),
        "message": first.origin["message"],
        "frames": first.frames,
        "exceptionType": first.exception_type,
        "endpoints": _endpoints(members, shares),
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
            for each in traced[:MAX_SAMPLES]
        ],
    }


def _query(members: Sequence[Failure], shares: Sequence[float], window: Window) -> str:
    """Return a TraceQL query for the most frequent origin spans of a group."""
    messages = Counter(each.coarse for each in {each.signature for each in members})
    signatures: Counter[Signature] = Counter()
    for each, share in zip(members, shares, strict=True):
        coarse = each.signature.coarse
        varies = each.ignores_message and messages[coarse] > _MAX_QUERY_SIGNATURES
        signatures[coarse if varies else each.signature] += round(share)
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


def _endpoints(
    members: Sequence[Failure], shares: Sequence[float]
) -> list[AffectedEndpoint]:
    """List the most affected requests and jobs, without the ids in their paths."""
    distinct = {each.endpoint for each in members if each.endpoint}
    variants = Counter((service, normalise_message(name)) for service, name in distinct)
    counts: Counter[tuple[str, str]] = Counter()
    for each, share in zip(members, shares, strict=True):
        if each.endpoint:
            general = each.endpoint[0], normalise_message(each.endpoint[1])
            counts[general if variants[general] > 1 else each.endpoint] += round(share)
    return [
        {"service": service, "name": name, "count": count}
        for (service, name), count in counts.most_common(_MAX_ENDPOINTS)
    ]


def _operations(members: Sequence[Failure], shares: Sequence[float]) -> str:
    """Name the most frequent operations of a group, without the ids in their paths."""
    varies = len({each.origin["operation"] for each in members}) > 1
    counts: Counter[str] = Counter()
    for each, share in zip(members, shares, strict=True):
        name = each.origin["operation"]
        counts[normalise_message(name) if varies else name] += round(share)
    shown = [name for name, _ in counts.most_common(_MAX_OPERATIONS)]
    if len(counts) > len(shown):
        shown.append("…")
    return ", ".join(shown)
