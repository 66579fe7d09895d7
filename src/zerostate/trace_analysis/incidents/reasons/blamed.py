"""Reasons that report why a version, instance, host, zone, cache or name resolution was blamed."""

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import EvidenceQuery, Reason
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.confinement import Confinement
from zerostate.trace_analysis.incidents.measure.timeline import field_of
from zerostate.trace_analysis.incidents.reasons.context import (
    ReasonContext,
    Reasons,
    literal,
)
from zerostate.trace_analysis.incidents.search.suspect import PLACES, Mechanism
from zerostate.trace_analysis.incidents.shared.decisions import rule, unmet
from zerostate.trace_analysis.incidents.shared.facts import fact
from zerostate.trace_analysis.reading.origin import ORIGIN_KEYS
from zerostate.trace_analysis.reading.tables import conventions


@rule
def blamed_value(context: ReasonContext) -> Reasons:
    """Yield the evidence on which the search blamed a version, instance, host, zone, cache or DNS."""
    _, server, mechanism, values, proof, _ = context.suspect
    if mechanism is Mechanism.CACHE_MISSES and proof:
        yield Reason(
            mechanism,
            fact("cache_misses", cache=server, resource=context.main.series.subsystem),
            fact(
                "misses",
                **proof.counts,
                operation=context.main.series.operation,
                is_sampled=context.main.rows["weight"].max() > 1,
            ),
            context.query(),
        )
    elif mechanism is Mechanism.NAME_RESOLUTION:
        failed = [each for each in context.distinct if each.rows["failed"].any()]
        addresses = {each.series.server for each in failed}
        # A row represents all calls of one request to one address, however many failed.
        rows = np.concatenate([context.timeline.rows[:0], *(e.rows for e in failed)])
        pattern = literal(f"(?s).*(?:{conventions.NAME_RESOLUTION_ERRORS}).*")
        yield Reason(
            mechanism,
            fact("unresolved", count=len(addresses)),
            fact(
                "in_requests",
                count=len(np.unique(rows["request"])),
                is_sampled=rows["weight"].max(initial=1) > 1,
                services=tuple(sorted({each.series.service for each in failed})),
            ),
            EvidenceQuery(
                "traces",
                f"{{ statusMessage =~ {pattern} || span.error.type =~ {pattern} }}",
            ),
        )
    elif values and (mechanism is Mechanism.DEPLOYMENT or mechanism in PLACES):
        name = "version" if mechanism is Mechanism.DEPLOYMENT else str(mechanism)
        tests = (
            f"resource.{key} = {literal(each)}"
            for key in ORIGIN_KEYS[name]
            for each in values
        )
        condition = f"({' || '.join(tests)})"
        if proof and context.main.series.signal is Signal.QUEUE:
            # A job need not be in the trace of its sender.
            counts = fact("of_instances", **proof.counts)
            query = EvidenceQuery("traces", f"{{ {condition} }}")
        else:
            counts = context.counts(
                proof or _of_all(context, name), [condition], is_sample=False
            )
            query = context.query(condition)
        claim = fact("served_by", place=context.suspect.place)
        yield Reason(name, claim, counts, query, is_stated=True)
    else:
        return unmet("the search blamed no version, place, cache or name resolution")
    return None


def _of_all(context: ReasonContext, field: str) -> Confinement:
    """Count how many affected and other requests had the blamed value of `field`, such as a host."""
    timeline, values = context.timeline, context.suspect.values
    hits = size = other_hits = others = 0
    for each in context.distinct:
        rows = timeline.during(each.code, *each.rows["start_s"][[0, -1]])
        sides = (field_of(timeline, field, rows[side]) for side in ("origin", "callee"))
        is_there = np.logical_or(*(np.isin(side, values) for side in sides))
        is_affected = np.isin(rows["span"], each.rows["span"])
        hits += int(is_there[is_affected].sum())
        other_hits += int(is_there[~is_affected].sum())
        size, others = size + int(is_affected.sum()), others + int((~is_affected).sum())
    return Confinement(hits, size, other_hits, others)
