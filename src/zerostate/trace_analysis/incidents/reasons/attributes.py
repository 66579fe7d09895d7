"""The value that the affected requests have in common, anywhere in their traces."""

import math
import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from functools import partial
from sys import getsizeof
from typing import Final, NamedTuple

import numpy as np

from zerostate._base.caches import memoise
from zerostate.trace_analysis.incidents.detector.records import EvidenceQuery, Reason
from zerostate.trace_analysis.incidents.measure.confinement import (
    ComparedRequests,
    Condition,
    Confinement,
    chance_of,
    confinement,
    typical_values,
)
from zerostate.trace_analysis.incidents.measure.contrast import attribute_preference
from zerostate.trace_analysis.incidents.measure.selectors import attribute_filter
from zerostate.trace_analysis.incidents.reasons.context import (
    ReasonContext,
    Reasons,
    SpanDetail,
    any_of,
    literal,
    of_service,
)
from zerostate.trace_analysis.incidents.reasons.samples import RequestSample
from zerostate.trace_analysis.incidents.shared.decisions import rule, unmet
from zerostate.trace_analysis.incidents.shared.facts import Fact, fact
from zerostate.trace_analysis.incidents.shared.thresholds import MIN_AFFECTED
from zerostate.trace_analysis.reading.columns.arrays import encode
from zerostate.trace_analysis.reading.columns.spans import Array
from zerostate.trace_analysis.reading.identities import (
    IDENTIFYING_KEYS,
    contains_identity,
    is_identity,
)
from zerostate.trace_analysis.reading.origin import ORIGIN_KEYS, Origin
from zerostate.trace_analysis.reading.roles import ID_IN_NAME
from zerostate.trace_analysis.reading.shape import MAX_TEXT_CHARS
from zerostate.trace_analysis.reading.tables import conventions, message_keys

_MAX_VALUE_CHARS: Final = 100
_MIN_SIZE_RATIO: Final = 2
"""Sizes that explain a slowdown differ by this factor, unlike counters and ids."""

_MAX_TREND: Final = 0.6

_MIN_CODE_DIGITS: Final = 4
"""Shorter numbers often have the same number of digits by chance."""

_CALL_KEYS: Final = frozenset(
    (
        *(*conventions.CALL_KEYS, *conventions.URL_PATH, *message_keys.MESSAGE_ID),
        *(*conventions.CODE_FILE, *conventions.CODE_LINE, *conventions.CODE_FUNCTION),
    )
)
"""They say which calls a request made, and a failure changes that."""

_CALLEE_KEYS: Final = frozenset(
    key
    for keys in (*conventions.PEER_KEYS.values(), conventions.HTTP_HOST)
    for key in keys
)
"""On a call, they restate its subsystem. On a request, a host name may be a tenant's."""

_SECRET: Final = re.compile(conventions.CONFIDENTIAL_WORDS, re.IGNORECASE)
_SECRET_VALUE: Final = re.compile(
    rf"(?:{conventions.CONFIDENTIAL_WORDS})=|://[^/]*@", re.IGNORECASE
)
"""They match the attributes whose values must not reach summaries and notifications."""


class AttributeKey(NamedTuple):
    """An attribute of a service's ``span`` or ``resource``, or a ``flag``."""

    service: str
    scope: str
    name: str


class SampledValue(NamedTuple):
    """One attribute value of the sampled request `row`. For a span attribute, `step` names the span."""

    row: int
    step: str
    value: object
    origin: Origin


class Candidate(NamedTuple):
    """An attribute condition that may explain a fault, with masks of the requests that match it.

    Attributes:
        has_step: Whether a request has the key on a span like those that have the value.
        chance: The further evidence that a choice of several values needs.
        is_of_process: Whether each process has only one value, like its port.
        identities: The ids of the users and tenants of the affected requests.
    """

    key: AttributeKey
    operator: str
    values: tuple[object, ...]
    origin: Origin
    has_value: Array
    has_key: Array
    has_step: Array
    chance: float = 0
    is_of_process: bool = False
    identities: Collection[str] = ()

    @property
    def has_identifying_key(self) -> bool:
        """Whether it names a user or tenant, which says more than a header that repeats the id."""
        return self.key.name in IDENTIFYING_KEYS

    @property
    def texts(self) -> tuple[str, ...]:
        return tuple(e if isinstance(e, str) else literal(e) for e in self.values)

    @property
    def fact(self) -> Fact:
        _, scope, name = self.key
        condition = fact(
            "condition",
            key=name,
            operator=self.operator,
            values=self.texts,
            is_flag=scope == "flag",
        )
        if any(contains_identity(each, self.identities) for each in self.texts):
            return condition.revised("condition", has_identity=True)
        return condition

    def conditions(self) -> list[str]:
        _, scope, name = self.key
        tests = [
            f"{self.operator.replace('≥', '>=')} {literal(e)}" for e in self.values
        ]
        if scope != "flag":
            # Unlike a string, a name has no escapes for control characters.
            escaped = re.sub(r'["\\]', r"\\\g<0>", name)
            return [
                of_service(self.origin),
                any_of(f'{scope}."{escaped}" {e}' for e in tests),
            ]
        results = " || ".join(
            f"event.{key} {e}" for key in conventions.FLAG_RESULT for e in tests
        )
        flag = f"event.{conventions.FLAG_KEY} = {literal(name)}"
        return [of_service(self.origin), flag, f"({results})"]


@rule
def shared_value(context: ReasonContext) -> Reasons:
    """Yield the value that best separates the affected requests from the others."""
    if not (found := _best_candidate(context)):
        return unmet(
            "no attribute value separates the affected requests, or it is incidental",
            requests=int(context.is_read(context.sample).sum()),
        )
    best, proof = found
    service, evidence = best.key.service, context.counts(proof, best.conditions())
    query = _log_query(context, best) or context.query(*best.conditions())
    if _is_version(best.key):
        claim = fact("shared_version", versions=best.texts, service=service)
        cause = service if proof.is_new and service != context.suspect.server else ""
        yield Reason("version", claim, evidence, query, cause=cause)
    else:
        where = "" if service == context.suspect.server else service
        kind = "flag" if best.key.scope == "flag" else "attribute"
        yield Reason(
            kind,
            fact("shared_value", condition=best.fact, service=where),
            evidence,
            query,
        )
    return None


def _best_candidate(context: ReasonContext) -> tuple[Candidate, Confinement] | None:
    is_read = context.is_read(context.sample)
    requests = context.sample.requests._replace(operations=_operations(context))
    requests = ComparedRequests(*(each[is_read] for each in requests))
    ordered = sorted(
        candidates(context, context.sample), key=lambda e: not e.has_identifying_key
    )
    for is_past in (False, True):
        tested = [
            e
            for e in ordered
            if not _is_incidental(context, e, is_against_past=is_past)
        ]
        conditions = [
            Condition(
                each.has_value[is_read],
                each.has_step[is_read],
                _preference(context, each),
                prior=-each.chance,
            )
            for each in tested
        ]
        if found := confinement(requests, conditions, is_against_past=is_past):
            return tested[found[0]], found[1]
    return None


def _operations(context: ReasonContext) -> Array:
    """Return a code for the series and method of each request. Some names omit the method."""
    rows, keys = context.sample.rows, []
    for row, spans in zip(rows, context.spans_of(rows), strict=True):
        own = next((e.attributes for e in spans if e.key == row["request"]), {})
        keys.append(
            (row["series"], conventions.first_text(own, *conventions.HTTP_METHOD))
        )
    return encode(keys, {})


def _is_version(key: AttributeKey) -> bool:
    return key.scope == "resource" and key.name in ORIGIN_KEYS["version"]


def is_result(context: ReasonContext, key: AttributeKey) -> bool:
    """Return whether an attribute describes a request's outcome, and so cannot explain its failure."""
    return context.is_failure and key.scope == "span" and _is_result_name(key.name)


def _is_incidental(
    context: ReasonContext, candidate: Candidate, *, is_against_past: bool
) -> bool:
    """Return whether an attribute value only accompanies a fault, or repeats its known cause."""
    key = candidate.key
    if key.scope != "resource":
        # A failed request has a shorter response, and a new process may have new values.
        is_added = is_against_past and (
            bool(context.suspect.value) or candidate.is_of_process
        )
        is_its_address = key.name in _CALLEE_KEYS and bool(context.suspect.value)
        return is_result(context, key) or is_added or is_its_address
    # The blame has tested versions and places on all requests instead of a sample.
    value, server = context.suspect.value, context.suspect.server
    is_stated = bool(value) and (
        server in (key.service, value) or candidate.texts == context.suspect.values
    )
    is_tested = _is_version(key) and any(
        each.change and each.series.service == key.service for each in context.alike
    )
    return is_stated or (is_against_past and (is_tested or not _is_version(key)))


def _preference(context: ReasonContext, candidate: Candidate) -> tuple[int, ...]:
    service, scope, name = candidate.key
    is_elsewhere = service != context.suspect.server
    return len(candidate.values), attribute_preference(scope, name), is_elsewhere


def candidates(context: ReasonContext, sample: RequestSample) -> Iterator[Candidate]:
    """Yield attribute conditions that may distinguish the affected requests from the others.

    Each tests for an attribute's most typical values (``tenant = a``) or a large number (``items ≥
    50``).
    """
    is_affected = sample.requests.is_affected
    candidate = partial(Candidate, identities=_identities(context, sample))

    def mask(entries: Collection[SampledValue]) -> Array:
        return np.bincount([e.row for e in entries], minlength=len(is_affected)) > 0

    for key, recorded in sorted(_columns(context, sample).items()):
        entries, origin = set(recorded), recorded[0].origin
        if len(entries) < MIN_AFFECTED or len({each.value for each in entries}) == 1:
            continue
        has_key = mask(entries)
        if not has_key[is_affected].any():
            continue
        values = sorted({each.value for each in entries}, key=repr, reverse=True)
        codes = {value: code for code, value in enumerate(values)}
        pairs = np.array(list({(each.row, codes[each.value]) for each in entries}))
        chosen = [values[code] for code in typical_values(sample.requests, *pairs.T)]
        choices = [(chosen[0],), tuple(sorted(chosen, key=repr))]
        # An exact size only identifies a kind of request. A large one may explain something.
        is_size = (
            re.search(conventions.QUANTITIES, key.name) and str(chosen[0]).isdigit()
        )
        for wanted in dict.fromkeys(() if is_size else choices):
            own = [each for each in entries if each.value in wanted]
            # The spans of an error handler have other values than those of any healthy request.
            steps = {each.step for each in own}
            alike = [each for each in entries if each.step in steps]
            masks = mask(own), has_key, mask(alike)
            # Other spans may use the key differently, as for the port of an outgoing socket.
            processes = {each.origin for each in alike}
            has_one_value = len({(e.origin, e.value) for e in alike}) == len(processes)
            is_of_process = key.scope == "span" and has_one_value
            chance = chance_of(len(wanted), len(values))
            yield candidate(key, "=", wanted, origin, *masks, chance, is_of_process)
        if _is_identifier(key.name, values):
            continue
        if (large := _large(entries, is_affected, has_key)) is not None:
            yield candidate(key, "≥", large[:1], origin, large[1], has_key, has_key)


def _identities(context: ReasonContext, sample: RequestSample) -> set[str]:
    """Return the ids of users and tenants in the traces of the affected requests."""
    values = (
        plain_value(attributes[key])
        for spans in context.spans_of(sample.affected)
        for span in spans
        for attributes in (span.attributes, span.resource)
        for key in IDENTIFYING_KEYS.intersection(attributes)
    )
    texts = {str(each) for each in values if type(each) in (str, int)}
    return set(filter(is_identity, texts))


def _is_identifier(name: str, values: Collection[object]) -> bool:
    """Return whether the numbers of an attribute name things, so that their order means nothing.

    Their type cannot tell: ids are often integers, and ClickHouse stores sizes as strings.
    """
    if re.search(conventions.IDENTIFIERS, name):
        return True
    if re.search(conventions.QUANTITIES, name):
        return False
    # Codes have a fixed width, which sizes that differ severalfold rarely have.
    texts = [str(each) for each in values]
    width = len(texts[0])
    return width >= _MIN_CODE_DIGITS and all(
        each.isdigit() and len(each) == width for each in texts
    )


def _large(
    entries: Collection[SampledValue], is_affected: Array, has_key: Array
) -> tuple[float, Array] | None:
    """Return a threshold on a numeric attribute, and a mask of the requests that reach it.

    The result is None unless the affected requests have far larger values than the others.
    """
    sizes: Array = np.full(len(has_key), np.nan)
    for row, _, value, _ in entries:
        if isinstance(value, int | float) and not isinstance(value, bool):
            sizes[row] = np.fmax(sizes[row], value)
    now, others = sizes[is_affected & has_key], sizes[~is_affected & has_key]
    is_numeric = len(others) and np.isfinite(sizes[has_key]).all()
    limits, ranks = np.unique(now, return_inverse=True)
    if (
        not is_numeric
        or len(limits) == 1
        or np.median(now) <= _MIN_SIZE_RATIO * abs(np.median(others))
    ):
        return None
    # A counter, such as a sequence number, is larger in any later requests.
    if np.corrcoef(ranks, np.arange(len(now)))[0, 1] > _MAX_TREND:
        return None
    gains = [np.mean(now >= each) - np.mean(others >= each) for each in limits]
    limit = float(limits[np.argmax(gains)])
    return int(limit) if limit.is_integer() else limit, sizes >= limit


def _columns(
    context: ReasonContext, sample: RequestSample
) -> dict[AttributeKey, list[SampledValue]]:
    columns = defaultdict(list)
    faulty = set(context.sample.affected["span"].tolist())
    systems = {
        _system_of(span)
        for spans in context.spans_of(context.sample.affected)
        for span in spans
        if span.key in faulty
    }
    for at, spans in enumerate(context.spans_of(sample.rows)):
        seen: set[Origin] = set()
        for span in spans:
            service = context.timeline.display_names.get(
                span.origin.service, span.origin.service
            )
            step = re.sub(ID_IN_NAME, "", span.name[:MAX_TEXT_CHARS])
            is_bystander = _system_of(span) not in {"", *systems}
            for scope, name, value in _values(
                span, has_resource=span.origin not in seen
            ):
                # A call to a healthy database shows only which code the request ran,
                # unless it returns the data that the request then processes.
                if is_bystander and scope == "span" and not _is_result_name(name):
                    continue
                columns[AttributeKey(service, scope, name)].append(
                    SampledValue(
                        at, step if scope == "span" else "", value, span.origin
                    )
                )
            seen.add(span.origin)
    return columns


def _system_of(span: SpanDetail) -> str:
    return conventions.first_text(span.attributes, *conventions.DB_SYSTEM)


@memoise(max_bytes=10**6)
def _is_result_name(key: str) -> bool:
    return bool(re.search(conventions.RESULTS, key))


def _flag(attributes: Mapping[str, object]) -> tuple[str, str, object] | None:
    """Return the flag name, result attribute and result of a feature flag evaluation, or None."""
    flag = conventions.first_text(attributes, conventions.FLAG_KEY)
    key = next((each for each in conventions.FLAG_RESULT if each in attributes), "")
    result = plain_value(attributes.get(key))
    return (flag, key, result) if flag and result is not None else None


def _log_query(context: ReasonContext, candidate: Candidate) -> EvidenceQuery | None:
    """Return the search for the evaluations of a flag, if they are log records."""
    spans = (span for each in context.spans.values() for span in each)
    for flag in filter(None, (_flag(e) for span in spans for e in span.logged_flags)):
        name, key, result = flag
        if candidate.key[1:] == ("flag", name) and result in candidate.values:
            text = result if isinstance(result, str) else literal(result)
            tags = attribute_filter({conventions.FLAG_KEY: name, key: text})
            return EvidenceQuery(
                "logs", "", candidate.origin.name, parameters=(("attributes", tags),)
            )
    return None


def _values(
    span: SpanDetail, *, has_resource: bool
) -> Iterator[tuple[str, str, object]]:
    for attributes in (*(each for _, each in span.events), *span.logged_flags):
        if flag := _flag(attributes):
            yield "flag", flag[0], flag[2]
    scopes = {
        "span": span.attributes,
        "resource": span.resource if has_resource else {},
    }
    for scope, attributes in scopes.items():
        for name, recorded in attributes.items():
            is_wanted = _may_explain(name) and (
                span.is_request or name not in _CALLEE_KEYS
            )
            value = plain_value(recorded) if is_wanted else None
            is_route = (
                isinstance(value, str) and value.startswith("/") and value in span.name
            )
            if value is not None and not (is_route or _is_secret(str(value))):
                yield scope, name, value


@memoise(max_bytes=10**6, size_of=getsizeof)
def _is_secret(text: str) -> bool:
    return bool(_SECRET_VALUE.search(text))


@memoise(max_bytes=10**6)
def _may_explain(key: str) -> bool:
    return conventions.is_descriptive(key) and not (
        key in _CALL_KEYS or _SECRET.search(key)
    )


def plain_value(value: object) -> object:
    """Return a short string, a number or a boolean, or None for any other value."""
    # Headers are arrays, nearly always of one element.
    if isinstance(value, tuple) and len(value) == 1:
        [value] = value
    if isinstance(value, str):
        return value if 0 < len(value) <= _MAX_VALUE_CHARS else None
    return value if isinstance(value, int | float) and math.isfinite(value) else None
