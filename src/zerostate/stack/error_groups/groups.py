"""Failed traces, grouped by the origin of their error."""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np

from zerostate.stack.error_groups.failures import Failures, Mark, earliest_ns, has_mark
from zerostate.stack.error_groups.schemas import (
    AffectedEndpoint,
    ErrorGroup,
    ErrorGroups,
)
from zerostate.stack.error_groups.signature import Failure, Signature
from zerostate.stack.selection.window import Window
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.trace_analysis.error_groups.fingerprint import (
    message_key,
    normalise_message,
)
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.trace_analysis.reading.columns.arrays import encode
from zerostate.trace_analysis.reading.columns.spans import Array

if TYPE_CHECKING:
    from zerostate.stack.derived.schemas import Precision

TREND_STEPS: Final = 30
MAX_SAMPLES: Final = 5

_MAX_QUERY_SIGNATURES: Final = 3
_MAX_OPERATIONS: Final = 2
_MAX_ENDPOINTS: Final = 10
_MAX_HASHES: Final = 5
_IMPACTS: Final = ("request", "job", "logged", "retried", "handled", "background")

_UNKNOWN_ERROR_TYPE: Final = "_OTHER"
"""OpenTelemetry's placeholder for ``error.type``, which stands in for a missing message."""


class Grouping(NamedTuple):
    """The groups of a window, with details by group id that responses omit.

    Attributes:
        hashes: The `Failure.content_hash` of some members.
        examples: The member whose message and frames the group shows.
    """

    body: ErrorGroups
    hashes: dict[str, tuple[str, ...]]
    examples: dict[str, Failure]


def _step_ns(window: Window) -> int:
    return -((window.start_ns - window.end_ns) // TREND_STEPS)


def error_groups(failures: Failures, window: Window) -> Grouping:
    """Group the failed traces and logged exceptions of a window. Blocks."""
    rows = failures.rows[failures.rows["cause"] >= 0]
    first_ns = int(rows["start_ns"].min(initial=window.start_ns))
    # Log records may precede all spans.
    start_ns = min(window.start_ns, max(first_ns, window.requested_start_ns))
    window = replace(window, start_ns=start_ns)
    groups, hashes, examples = [], {}, {}
    ranks: dict[str, tuple[int, float]] = {}
    impacts = np.array([_IMPACTS.index(each.impact) for each in failures.causes])
    with CPU_LIMITER:
        for own in _by_group(rows, failures.causes):
            example = failures.failure(_typical(own, failures.causes))
            groups.append(group := _group_json(own, example, failures, window))
            # Handled occurrences must not lift a group above one that fails more requests.
            impact = _IMPACTS.index(group["impact"])
            is_worst = impacts[own["cause"]] == impact
            ranks[group["id"]] = impact, -round(own["weight"][is_worst].sum())
            causes = dict.fromkeys(own["cause"].tolist())
            distinct = dict.fromkeys(failures.causes[at].content_hash for at in causes)
            hashes[group["id"]] = tuple(distinct)[:_MAX_HASHES]
            examples[group["id"]] = example
    is_analysed = has_mark(rows, Mark.DIAGNOSED) & ~has_mark(rows, Mark.LOGGED)
    groups.sort(key=lambda g: (ranks[g["id"]], -g["count"], g["id"]))
    body: ErrorGroups = {
        "groups": groups,
        "startTimeUnixNano": str(window.start_ns),
        "stepNano": str(_step_ns(window)),
        "analysedTraces": int(is_analysed.sum()),
        "complete": failures.is_complete,
        "preview": False,
    }
    return Grouping(body, hashes, examples)


def _by_group(rows: Array, causes: Sequence[Failure]) -> list[Array]:
    """Return the rows of each group, best example first.

    Evidence of a crash is rare, but explains the other failures, so it gives the title.
    Then the newest is best.
    """
    groups = encode((each.group_id for each in causes), {})[rows["cause"]]
    is_crash = np.array([each.has_orphans for each in causes], bool)[rows["cause"]]
    ranks = rows["start_ns"], is_crash, has_mark(rows, Mark.DIAGNOSED), groups
    order = np.lexsort(ranks)[::-1]
    starts = np.flatnonzero(np.diff(groups[order], prepend=-1))
    return np.split(rows.take(order), starts)[1:]


def _typical(rows: Array, causes: Sequence[Failure]) -> np.void:
    """Return the first of a group's rows that have its most frequent message."""
    totals = _totals(rows["cause"], rows["weight"])
    messages = {at: causes[at].origin["message"] for at in totals}
    keys = {text: message_key(text) for text in set(messages.values())}
    weights: defaultdict[str, float] = defaultdict(float)
    for at, total in totals.items():
        weights[keys[messages[at]]] += total
    cause = max(totals, key=lambda at: weights[keys[messages[at]]])
    row: np.void = rows[int(np.argmax(rows["cause"] == cause))]
    return row


def _totals(indices: Array, weights: Array) -> dict[int, float]:
    """Return the weight of each index, in the order of their first rows."""
    totals = np.bincount(indices, weights)
    return {at: float(totals[at]) for at in dict.fromkeys(indices.tolist())}


def _group_json(
    rows: Array, example: Failure, failures: Failures, window: Window
) -> ErrorGroup:
    weights, starts_ns, firsts_ns = rows["weight"], rows["start_ns"], earliest_ns(rows)
    precision: Precision = "exact"
    if failures.is_truncated or has_mark(rows, Mark.UNDERCOUNTED).any():
        precision = "lower_bound"
    elif has_mark(rows, Mark.ESTIMATED).any() or not np.isin(weights, (0, 1)).all():
        precision = "estimated"
    totals = _totals(rows["cause"], weights)
    members, shares = [failures.causes[at] for at in totals], list(totals.values())
    endpoints = {
        endpoint: total
        for at, total in _totals(rows["endpoint"], weights).items()
        if (endpoint := failures.endpoints[at])
    }
    first, traced = members[0], rows[rows["trace_id"] != np.void(bytes(16))]
    # Only a diagnosis knows the span, but the range may have none of its own.
    diagnosed = traced[has_mark(traced, Mark.DIAGNOSED)]
    samples = (diagnosed if len(diagnosed) else traced)[:MAX_SAMPLES]
    reported_by = window.name_of(first.signature.service)
    steps = (starts_ns.astype(float) - window.start_ns) // _step_ns(window)
    trend = np.bincount(
        steps.clip(0, TREND_STEPS - 1).astype(int), weights, TREND_STEPS
    )
    message = example.origin["message"]
    group: ErrorGroup = {
        "id": first.group_id,
        "title": first.title,
        "service": reported_by if first.is_own else first.origin["service"],
        "reportedBy": reported_by,
        "operation": _operations(members, shares),
        "message": "" if message == _UNKNOWN_ERROR_TYPE else message,
        "frames": next(
            (each.frames for each in (example, *members) if each.frames), []
        ),
        "exceptionType": example.exception_type,
        "endpoints": _endpoints(endpoints),
        "impact": min((each.impact for each in members), key=_IMPACTS.index),
        "count": round(float(weights.sum())),
        "precision": precision,
        "trend": trend.round(1).tolist(),
        "firstSeenUnixNano": str(firsts_ns.min()),
        "lastSeenUnixNano": str(starts_ns.max()),
        "firstVersion": failures.causes[rows["cause"][firsts_ns.argmin()]].version,
        "traceql": _query(members, shares, window),
        "samples": [
            {
                "traceId": each.trace_id.hex(),
                "spanId": each.origin["spanId"],
                "startTimeUnixNano": str(each.start_ns),
            }
            for each in map(failures.failure, samples)
        ],
    }
    if example.is_in_body:
        group["isInLogBody"] = True
    # A row that stands for others has the user of the newest, which may be after the range.
    users = rows["user"][(rows["shape"] >= 0) | (rows["last_ns"] < window.end_ns)]
    if count := int(np.count_nonzero(np.unique(users))):
        is_exact = precision == "exact" and users.all()
        group["users"] = {
            "count": count,
            "precision": "exact" if is_exact else "lower_bound",
        }
    return group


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
    # In TraceQL, both operators have the same precedence.
    choices = " || ".join(f"({each})" if " && " in each else each for each in rests)
    return " && ".join([*shared, f"({choices})"] if all(rests) else shared)


def _endpoints(totals: Mapping[tuple[str, str], float]) -> list[AffectedEndpoint]:
    """List the most affected requests and jobs."""
    counts = Counter({each: round(total) for each, total in totals.items()})
    return [
        {"service": service, "name": name, "count": count}
        for (service, name), count in counts.most_common(_MAX_ENDPOINTS)
    ]


def _operations(members: Sequence[Failure], shares: Sequence[float]) -> str:
    """Name the most frequent operations of a group, without the ids in their paths."""
    varies = len({each.origin["operation"] for each in members}) > 1
    counts: Counter[str] = Counter()
    for each, share in zip(members, shares, strict=True):
        name = readable_name(each.origin["operation"])
        counts[normalise_message(name) if varies else name] += round(share)
    shown = [name for name, _ in counts.most_common(_MAX_OPERATIONS)]
    if len(counts) > len(shown):
        shown.append("…")
    return ", ".join(shown)
