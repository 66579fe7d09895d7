"""Whether a span may give work another outcome than success, judged from a few of its features.

A store cannot apply the model of a request in SQL. It can list the distinct combinations of the
`FEATURES` and of the `VALUE_KEYS`, which are few. `signs_of` builds a span with one combination,
and reads it like any other. The model then needs to read only the traces that have a sign.

A rule that reads another attribute to fail or reject a span needs a feature here.
A property test checks that.

The store finds a short condition for the combinations that have a sign, such as
``span.status = "500"``.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Flag, auto
from types import MappingProxyType
from typing import Final, NamedTuple

from zerostate.trace_analysis.reading.query_text import (
    all_of,
    any_of,
    escaped,
    field_of,
    has_any,
    matches,
)
from zerostate.trace_analysis.reading.requests import MIN_ABANDONED_NS
from zerostate.trace_analysis.reading.roles import DROPPED, Role
from zerostate.trace_analysis.reading.shape import Shape
from zerostate.trace_analysis.reading.standard_form import (
    DURATION_STEPS_NS,
    Ending,
    SpanFacts,
    in_dialect,
)
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables import dialects, role_keys


class Sign(Flag):
    NONE = 0
    ERROR_STATUS = auto()
    IMPLIED_FAILURE = auto()
    """It has failed without an error status."""
    REJECTION = auto()
    DROPPED = auto()
    """Its rejection may also be a panic."""
    DEPARTURE = auto()
    """Its error may only mean that the caller has left."""
    INNER_FAILURE = auto()
    """It is a failed operation or resolver, which may fail the request around it."""
    LONG_OPERATION = auto()
    """It is an operation or a handler that may have outlasted its request."""
    DECLINED_JOB = auto()
    """It is a call that starts a trace, and that its callee rejected."""

    OF_FAILED = ERROR_STATUS | IMPLIED_FAILURE | LONG_OPERATION
    """The trace of failed work has a span with one of these."""
    OF_REJECTED = REJECTION | DEPARTURE | DECLINED_JOB


class Feature(NamedTuple):
    """A TraceQL condition, and what an example of a span that meets it has."""

    condition: str
    attributes: Mapping[str, object] = MappingProxyType({})
    error: str | None = None
    scope: str = ""
    is_root: bool = False
    is_ok: bool = False
    duration_ns: int = 0
    in_dialects: Sequence[dialects.Dialect] = ()


def _contains(fields: Iterable[str], pattern: str) -> str:
    return any_of(matches(each, f"(?s).*({pattern}).*") for each in fields)


def _one_of(field: str, words: Iterable[str]) -> str:
    return matches(field, "|".join(map(escaped, sorted(words))))


def _dialect_feature(*, serves: bool) -> Feature:
    own = [each for each in dialects.DIALECTS if each.serves == serves]
    marks = any_of(
        all_of(matches(field_of(key), text) for key, text in each.marks.items())
        for each in own
    )
    method = matches(field_of(dialects.METHOD_KEY), dialects.METHODS)
    return Feature(
        all_of([method, marks]), {dialects.METHOD_KEY: "GET"}, in_dialects=own
    )


def _spellings(standard_key: str) -> tuple[str, ...]:
    spelled = (each.spellings.get(standard_key, ()) for each in dialects.DIALECTS)
    return tuple(dict.fromkeys(key for each in spelled for key in each))


_SCOPE: Final = "instrumentation:name"
_ERROR_TEXTS: Final = tuple(map(field_of, (keys.ERROR_TYPE, *dialects.THROWN)))
_CANCELLATIONS: Final = f"{dialects.CALLER_LEFT_ERRORS}|{dialects.INTERRUPTION_ERRORS}"
_IS_GRAPHQL_COMPONENT: Final = all_of(
    [has_any(*role_keys.COMPONENT), _one_of(_SCOPE, role_keys.GRAPHQL_SCOPES)]
)

VALUE_KEYS: Final = (
    *keys.STATUS_KEYS,
    *keys.RPC_SYSTEM,
    *_spellings(keys.HTTP_STATUS[0]),
    *_spellings(keys.ERROR_TYPE),
)
"""The attributes whose values decide an outcome, and that have few."""

FEATURES: Final = (
    Feature("status = error", error=""),
    Feature("status = ok", is_ok=True),
    Feature('span:parentID = ""', is_root=True),
    *(
        Feature(f"duration >= {each}ns", duration_ns=each)
        for each in sorted((*DURATION_STEPS_NS, MIN_ABANDONED_NS))
    ),
    Feature(has_any(*keys.HTTP_METHOD), {keys.HTTP_METHOD[0]: "GET"}),
    Feature(has_any(*keys.ROUTE), {keys.ROUTE[0]: "/"}),
    Feature(has_any(*keys.URL_PATH), {keys.URL_PATH[0]: "/"}),
    Feature(has_any(keys.ERROR_TYPE), {keys.ERROR_TYPE: "Error"}),
    Feature(has_any(*dialects.THROWN), {dialects.THROWN[0]: "Error"}),
    Feature(
        _contains([field_of(keys.ERROR_TYPE)], dialects.INTERRUPTION_ERRORS),
        {keys.ERROR_TYPE: "canceled"},
    ),
    Feature(
        _contains(
            ["statusMessage", field_of(keys.ERROR_MESSAGE), *_ERROR_TEXTS],
            _CANCELLATIONS,
        ),
        {dialects.THROWN[1]: "context canceled"},
    ),
    Feature(
        any_of(
            [
                f"{field_of(dialects.ERROR_FLAG)} = true",
                matches(field_of(dialects.ERROR_FLAG), "(?i)true"),
            ]
        ),
        {dialects.ERROR_FLAG: True},
    ),
    *(
        Feature(matches(field_of(key), escaped(value)), {key: value})
        for key, value in (dialects.RESPONSE_RECORDERS | dialects.SUCCESS_MARKS).items()
    ),
    Feature(
        _contains(map(field_of, keys.RETRY_REASON), keys.RETRY_EXCEPTION),
        {keys.RETRY_REASON[0]: "Retry in 1s: Error()"},
    ),
    Feature(matches(_SCOPE, dialects.ALWAYS_OK_SCOPES), scope="io.micrometer"),
    Feature(matches(_SCOPE, dialects.RESPONSE_SCOPES), scope="opentelemetry"),
    Feature(
        matches(_SCOPE, f"{escaped(keys.NETWORK_SCOPE)}.*"), scope=keys.NETWORK_SCOPE
    ),
    Feature(has_any(*keys.MCP_METHOD), {keys.MCP_METHOD[0]: "ping"}),
    Feature(
        any_of(
            [
                has_any(*role_keys.GRAPHQL_TYPE, *role_keys.GRAPHQL_PATH),
                _IS_GRAPHQL_COMPONENT,
                _one_of("name", role_keys.RESOLVER_BODY_NAMES),
            ]
        ),
        {role_keys.GRAPHQL_TYPE[0]: "query"},
    ),
    _dialect_feature(serves=False),
    _dialect_feature(serves=True),
)
"""The example of a later feature overrides that of an earlier one."""

NOTABLE_KEYS: Final = (
    *(*VALUE_KEYS, keys.ERROR_TYPE, dialects.ERROR_FLAG, *keys.RETRY_REASON),
    *(*dialects.THROWN, *dialects.RESPONSE_RECORDERS),
)

NOTABLE: Final = any_of(
    ["status = error", f"duration >= {keys.MIN_WAIT_NS}ns", has_any(*NOTABLE_KEYS)]
)
"""The condition for the spans that may have any sign. Most queries and internal spans have none."""


def signs_of(
    kind: int, features: Sequence[Feature], values: Mapping[str, object]
) -> Sign:
    """Return at least the signs of every span that has a kind, these features and these values."""
    signs = Sign.NONE
    span = _example(kind, features, values)
    if span.error is not None:
        signs |= Sign.ERROR_STATUS
    for reading in _readings(span, features):
        shape = Shape.of_facts(reading)
        if shape.rejection:
            signs |= Sign.REJECTION
            signs |= Sign.DROPPED if shape.rejection == DROPPED else Sign.NONE
        elif span.error is None and (
            reading.error is not None or shape.is_implied_failure
        ):
            signs |= Sign.IMPLIED_FAILURE
        if shape.is_rejected and span.is_root:
            signs |= Sign.DECLINED_JOB
        if shape.ending is Ending.CALLER_LEFT:
            signs |= Sign.DEPARTURE
        if shape.role is Role.OPERATION and span.error is not None:
            signs |= Sign.INNER_FAILURE
        if shape.may_be_awaited and span.duration_ns >= MIN_ABANDONED_NS:
            signs |= Sign.LONG_OPERATION
    return signs


def _example(
    kind: int, features: Sequence[Feature], values: Mapping[str, object]
) -> SpanFacts:
    span = SpanFacts("", kind, values)
    for each in features:
        span = span._replace(
            attributes={**span.attributes, **each.attributes},
            error=span.error if each.error is None else each.error,
            scope=each.scope or span.scope,
            is_root=each.is_root or span.is_root,
            is_ok=each.is_ok or span.is_ok,
            duration_ns=each.duration_ns or span.duration_ns,
        )
    return span


def _readings(span: SpanFacts, features: Sequence[Feature]) -> Iterator[SpanFacts]:
    """Yield the span in each dialect that it may have."""
    yield span
    if dialects.THROWN[1] in span.attributes:
        # The cancellation may be in another text than that of its exception.
        yield span._replace(attributes={**span.attributes, dialects.THROWN[1]: ""})
    for feature in features:
        yield from (in_dialect(span, each) for each in feature.in_dialects)
