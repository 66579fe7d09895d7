"""The value that the affected requests have in common, anywhere in their traces."""

import math
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis import conventions
from zerostate.trace_analysis.changes.contrast import (
    MIN_CONFINEMENT_EVIDENCE,
    Confinement,
    Requests,
    confinement,
)
from zerostate.trace_analysis.changes.reasons.case import (
    Case,
    SpanDetail,
    literal,
    of_service,
)
from zerostate.trace_analysis.changes.reasons.samples import Sample
from zerostate.trace_analysis.changes.records import Reason
from zerostate.trace_analysis.changes.sentences import shorten
from zerostate.trace_analysis.changes.spans import ORIGIN_KEYS, Array, Origin

_MAX_VALUE_CHARS: Final = 100
_MIN_SIZE_RATIO: Final = 2
"""Sizes that explain a slowdown differ by this factor, unlike counters and ids."""

_MAX_TREND: Final = 0.6

_SIMILAR_EVIDENCE: Final = 0.85
"""Among values that separate the requests about equally well, the most useful is named."""

_RESOURCE_ORDER: Final = [
    key for name in ("version", "instance", "host", "zone") for key in ORIGIN_KEYS[name]
]
_CALL_KEYS: Final = frozenset(
    (*conventions.CALL_KEYS, *conventions.URL_PATH, *conventions.MESSAGE_ID)
)
"""They say which calls a request made, and a failure changes that."""


class Key(NamedTuple):
    """An attribute of a service's ``span`` or ``resource``, or a ``flag``."""

    service: str
    scope: str
    name: str


class Column(NamedTuple):
    """The values of a key in each request, and one of the processes that recorded it."""

    values: Sequence[set[object]]
    origin: Origin


class Candidate(NamedTuple):
    key: Key
    operator: str
    value: object
    origin: Origin
    has_value: Array
    has_key: Array

    @property
    def text(self) -> str:
        scope = "the flag " if self.key.scope == "flag" else ""
        value = self.value if isinstance(self.value, str) else literal(self.value)
        return f"{scope}{shorten(self.key.name)} {self.operator} {shorten(value)}"

    def conditions(self) -> list[str]:
        _, scope, name = self.key
        test = f"{self.operator.replace('≥', '>=')} {literal(self.value)}"
        if scope != "flag":
            return [of_service(self.origin), f"{scope}.{literal(name)} {test}"]
        results = " || ".join(f"event.{key} {test}" for key in conventions.FLAG_RESULT)
        flag = f"event.{conventions.FLAG_KEY} = {literal(name)}"
        return [of_service(self.origin), flag, f"({results})"]


def shared_value(case: Case) -> Iterator[Reason]:
    """Yield the value that best separates the affected requests from the others."""
    sample, tested = case.sample, list(candidates(case, case.sample))
    is_read = np.array([bool(each) for each in case.spans_of(sample.rows)], bool)
    requests = Requests(*(each[is_read] for each in sample.requests))
    # The more values are tried, the likelier it is that one fits by chance.
    min_evidence = MIN_CONFINEMENT_EVIDENCE + math.log(len(tested) or 1)
    found = [
        (each, proof)
        for each in tested
        if (
            proof := confinement(
                requests, each.has_value[is_read], each.has_key[is_read], min_evidence
            )
        )
        and not _is_incidental(case, each, proof)
    ]
    found = [each for each in found if not each[1].is_against_past] or found
    if not found:
        return
    enough = _SIMILAR_EVIDENCE * max(proof.evidence for _, proof in found)
    best, proof = min(
        (each for each in found if each[1].evidence >= enough),
        key=lambda each: (_rank(case, each[0]), -each[1].evidence, each[0].key),
    )
    service, evidence = best.key.service, case.counts(proof)
    query = case.query(*best.conditions())
    if _is_version(best.key):
        text = f"The affected requests pass through version {shorten(str(best.value))} of {service}"
        cause = service if proof.is_new and service != case.blame.server else ""
        yield Reason("version", text, evidence, query, cause=cause)
    else:
        where = "" if service == case.blame.server else f" in {service}"
        kind = "flag" if best.key.scope == "flag" else "attribute"
        yield Reason(
            kind, f"The affected requests have {best.text}{where}", evidence, query
        )


def _is_version(key: Key) -> bool:
    return key.scope == "resource" and key.name in ORIGIN_KEYS["version"]


def _is_incidental(case: Case, candidate: Candidate, proof: Confinement) -> bool:
    key = candidate.key
    if key.scope != "resource":
        # A failed request has a shorter response, and a release may add attributes.
        is_result = case.is_failure and bool(re.search(conventions.RESULTS, key.name))
        return is_result or (proof.is_against_past and bool(case.blame.value))
    # The blame already names a version or a place, from all requests instead of a sample.
    is_stated = bool(case.blame.value) and (
        key.service == case.blame.server or str(candidate.value) == case.blame.value
    )
    return is_stated or (proof.is_against_past and not _is_version(key))


def _rank(case: Case, candidate: Candidate) -> tuple[int, bool]:
    key = candidate.key
    order = len(_RESOURCE_ORDER) + 1
    if key.scope == "flag":
        order = -1
    elif key.scope == "resource" and key.name in _RESOURCE_ORDER:
        order = _RESOURCE_ORDER.index(key.name)
    elif key.scope == "span":
        order = len(_RESOURCE_ORDER)
    return order, key.service != case.blame.server


def candidates(case: Case, sample: Sample) -> Iterator[Candidate]:
    """Yield the commonest value of each key among the affected requests, and large sizes."""
    is_affected = sample.requests.is_affected
    for key, (values, origin) in sorted(_columns(case, sample).items()):
        counts = defaultdict[object, int](int)
        for at in np.flatnonzero(is_affected).tolist():
            for value in values[at]:
                counts[value] += 1
        if not counts or len(set().union(*values)) == 1:
            continue
        has_key = np.array([bool(each) for each in values])
        if (large := _large(values, is_affected, has_key)) is not None:
            yield Candidate(key, "≥", large[0], origin, large[1], has_key)
        else:
            value = max(counts, key=lambda each: (counts[each], str(each)))
            has_value = np.array([value in each for each in values])
            yield Candidate(key, "=", value, origin, has_value, has_key)


def _large(
    values: Sequence[set[object]], is_affected: Array, has_key: Array
) -> tuple[float, Array] | None:
    """Return the size that best separates affected requests, if theirs are far larger."""
    numbers = (
        [v for v in own if isinstance(v, int | float) and not isinstance(v, bool)]
        for own in values
    )
    sizes: Array = np.array([max(each, default=np.nan) for each in numbers], np.float64)
    now, others = sizes[is_affected & has_key], sizes[~is_affected & has_key]
    is_numeric = len(others) and np.isfinite(sizes[has_key]).all()
    limits = np.unique(now)
    if (
        not is_numeric
        or len(limits) == 1
        or np.median(now) <= _MIN_SIZE_RATIO * abs(np.median(others))
    ):
        return None
    # A counter, such as a sequence number, is larger in any later requests.
    ranks = np.argsort(np.argsort(now, kind="stable"))
    if np.corrcoef(ranks, np.arange(len(now)))[0, 1] > _MAX_TREND:
        return None
    gains = [np.mean(now >= each) - np.mean(others >= each) for each in limits]
    limit = float(limits[np.argmax(gains)])
    return int(limit) if limit.is_integer() else limit, sizes >= limit


def _columns(case: Case, sample: Sample) -> dict[Key, Column]:
    columns: dict[Key, Column] = {}
    for at, spans in enumerate(case.spans_of(sample.rows)):
        seen: set[Origin] = set()
        for span in spans:
            service = case.timeline.display_names.get(
                span.origin.service, span.origin.service
            )
            for scope, name, value in _values(
                span, has_resource=span.origin not in seen
            ):
                key = Key(service, scope, name)
                if key not in columns:
                    columns[key] = Column([set() for _ in sample.rows], span.origin)
                columns[key].values[at].add(value)
            seen.add(span.origin)
    return columns


def _values(
    span: SpanDetail, *, has_resource: bool
) -> Iterator[tuple[str, str, object]]:
    for _, attributes in span.events:
        flag = conventions.first_text(attributes, conventions.FLAG_KEY)
        results = [attributes[k] for k in conventions.FLAG_RESULT if k in attributes]
        if flag and results and (result := plain_value(results[0])) is not None:
            yield "flag", flag, result
    scopes = {
        "span": span.attributes,
        "resource": span.resource if has_resource else {},
    }
    for scope, attributes in scopes.items():
        for name, recorded in attributes.items():
            is_wanted = conventions.is_descriptive(name) and name not in _CALL_KEYS
            if is_wanted and (value := plain_value(recorded)) is not None:
                yield scope, name, value


def plain_value(value: object) -> object:
    """Return a short string, a number or a boolean, or None for any other value."""
    # Headers are arrays, nearly always of one element.
    if isinstance(value, tuple) and len(value) == 1:
        [value] = value
    if isinstance(value, str):
        return value if 0 < len(value) <= _MAX_VALUE_CHARS else None
    return value if isinstance(value, int | float) and math.isfinite(value) else None
