"""The updating of diagnoses once their reasons are known: causes are reranked, duplicates merged."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import numpy as np

from zerostate._base.redaction.messages import without_secrets
from zerostate.trace_analysis.error_groups.fingerprint import message_key
from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.episodes.episode import (
    MAX_CAUSES,
    Cause,
    Episode,
)
from zerostate.trace_analysis.incidents.reasons.exceptions import is_response
from zerostate.trace_analysis.incidents.search.infrastructure import BROKER
from zerostate.trace_analysis.incidents.shared.facts import Fact, fact

_COMPARED_CHARS: Final = 80
"""A shortened error keeps at least this much of its end."""


def causes_named_by(reasons: Sequence[Reason]) -> list[Cause]:
    """Return the subsystems that reasons show to be at fault, which rank before all others."""
    return [
        Cause(e.cause, "dependency" if e.kind == "dependency" else "service", e.fact)
        for e in reasons
        if e.cause
    ]


def with_reasons(episode: Episode, reasons: Sequence[Reason]) -> Episode:
    """Add the reasons, and rank a subsystem first that one of them shows to be at fault."""
    named = causes_named_by(reasons)
    others = [e for e in episode.causes if all(e.name != new.name for new in named)]
    episode = replace(episode, causes=[*named, *others][:MAX_CAUSES])
    if any(each.name == BROKER for each in named):
        # The service only shows the outage, which its other clients then share.
        episode = replace(
            episode, subsystem=BROKER, subject=fact("broker"), state="unreachable"
        )
    marked = list(reasons)
    has_failure = isinstance(episode.circumstance, Fact) and episode.circumstance.has(
        "failure"
    )
    # The status message of a failure is often that of its exception, without the type.
    ending = without_secrets(episode.error)[-_COMPARED_CHARS:]
    for at, each in enumerate(reasons):
        if each.kind == "exception" and has_failure:
            is_same = bool(ending) and ending in each.value("error")
            # After other reasons, a sentence of its own might not fit into the summary.
            is_late = not all(e.is_stated for e in reasons[:at])
            is_better = is_response(episode.error) or (
                is_late and not message_key(episode.error)
            )
            marked[at] = each._replace(is_stated=is_same or is_better)
    return replace(episode, reasons=tuple(marked))


def combined(main: Episode, other: Episode) -> Episode:
    """Merge two diagnoses of the same fault. Requests that both include count once."""
    names = {each.name for each in main.causes}
    causes = main.causes + [each for each in other.causes if each.name not in names]
    operations = {each[:3]: each for each in main.operations}
    for each in other.operations:
        known = operations.get(each[:3], each)
        operations[each[:3]] = max(known, each, key=lambda e: e.affected)._replace(
            failed=max(known.failed, each.failed),
            total=max(known.total, each.total),
            failed_traces=max(known.failed_traces, each.failed_traces, key=len),
        )
    entries = [each for each in operations.values() if each.is_entry]
    if main.is_backlog:
        # It counts messages, whereas its operations include the requests that waited.
        entries = []
        if not other.is_backlog:
            other = replace(other, requests=0, failed_requests=0)
    failures, delays = np.add(main.abnormal, other.abnormal).tolist()
    return replace(
        main,
        causes=causes[:MAX_CAUSES],
        reasons=(*main.reasons, *_other_reasons(other, main)),
        changes=sorted({*main.changes, *other.changes}),
        counted_changes=tuple(sorted({*main.counted_changes, *other.counted_changes})),
        operations=tuple(operations.values()),
        start_s=min(main.start_s, other.start_s),
        end_s=max(main.end_s, other.end_s),
        abnormal=(failures, delays),
        served=0,
        requests=max(main.requests, sum(e.affected for e in entries), other.requests),
        failed_requests=max(
            main.failed_requests, sum(e.failed for e in entries), other.failed_requests
        ),
    )


def _other_reasons(episode: Episode, other: Episode) -> list[Reason]:
    """Return the reasons of `episode` whose kinds `other` lacks, marked as not yet in the summary."""
    known = {each.kind for each in other.reasons}
    return [e._replace(is_stated=False) for e in episode.reasons if e.kind not in known]
