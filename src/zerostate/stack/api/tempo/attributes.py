"""Tag name and tag value endpoints, used for autocompletion."""

from collections.abc import Iterable
from dataclasses import replace
from typing import Final, final
from urllib.parse import unquote

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.errors import InvalidQueryError
from zerostate.stack.api.params import MAX_TIME_NS, bounded, get_param, parse_int
from zerostate.stack.api.responses import json_response
from zerostate.stack.api.tempo.errors import text_errors
from zerostate.stack.api.tempo.filters import parse_incomplete
from zerostate.stack.api.tempo.legacy_search import LEGACY_FIELDS
from zerostate.stack.api.tempo.params import search_range_ns
from zerostate.stack.api.tempo.values import progress, typed
from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.store import Reader, SeriesPage, SeriesQuery
from zerostate.stack.store.evaluation.matching import all_of
from zerostate.stack.store.model.records import Label
from zerostate.stack.traceql.fields import (
    CONSTANTS,
    INFERRED_VALUES,
    INTRINSICS,
    unquote_name,
)
from zerostate.stack.traceql.items import item_scope, of_matching_items
from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Compare,
    Field,
    Filter,
    InSet,
    Intrinsic,
    Metrics,
    MetricsFilter,
    MetricsFunction,
    Pipeline,
    Scope,
    SeriesExpression,
    SpansetExpression,
    Top,
    Type,
    Unary,
    Value,
)
from zerostate.trace_analysis.timing.profiles import PROFILE_PREFIX

MAX_VALUES: Final = 10_000
"""Maximum names or values per response, most frequent first; twice Grafana's usual limit."""

_MAX_ROUNDS: Final = 8
"""Maximum queries per request for the values of an event or link field."""

_MAX_EXCLUDED_CHARS: Final = 10_000
"""Maximum total length of the values that a follow-up query excludes."""

INTRINSIC: Final = "intrinsic"

_ENUMS: Final = {Type.KIND: SpanKind, Type.STATUS: StatusCode}
_TYPES: Final[dict[type, str]] = {
    bool: "bool",
    float: "float",
    int: "int",
    str: "string",
}
_UNLISTED: Final = (
    *(Intrinsic.ID, Intrinsic.PARENT_ID, Intrinsic.TRACE_ID),
    *(Intrinsic.LINK_SPAN_ID, Intrinsic.LINK_TRACE_ID),
)
"""Id fields, whose values are too numerous to be useful as suggestions."""


@final
class AttributesApi:
    """``/api/search/tags`` and ``/api/search/tag/{tag}/values``, in both versions."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    def routes(self) -> list[BaseRoute]:
        endpoints = {
            "/api/search/tags": self._names_v1,
            "/api/v2/search/tags": self._names_v2,
            "/api/search/tag/{tag:path}/values": self._values_v1,
            "/api/v2/search/tag/{tag:path}/values": self._values_v2,
        }
        return [
            Route(path, text_errors(handler)) for path, handler in endpoints.items()
        ]

    async def _names_v1(self, request: Request) -> Response:
        scopes, is_partial = await self._names_by_scope(request.query_params)
        requested = request.query_params.get("scope")
        names = {
            name
            for scope, scope_names in scopes.items()
            if scope != INTRINSIC or requested
            for name in scope_names
        }
        return json_response(
            {"tagNames": sorted(names), "metrics": progress(is_partial)}
        )

    async def _names_v2(self, request: Request) -> Response:
        scopes, is_partial = await self._names_by_scope(request.query_params)
        items = [{"name": scope, "tags": names} for scope, names in scopes.items()]
        return json_response({"scopes": items, "metrics": progress(is_partial)})

    async def _names_by_scope(
        self, params: QueryParams
    ) -> tuple[dict[str, list[str]], bool]:
        """Return the field names of the requested scopes, and whether some may be missing."""
        requested = params.get("scope") or "none"
        known = (*filter(None, Scope), INTRINSIC)
        if requested not in (*known, "none"):
            raise InvalidQueryError(
                f"parameter 'scope' must be one of {', '.join(known)}, "
                f"got {requested[:80]!r}"
            )
        scopes: dict[str, list[str]] = {INTRINSIC: sorted(INTRINSICS)}
        is_partial = False
        if requested != INTRINSIC:
            attributes, is_partial = await self._attributes(params)
            is_partial |= "attributes" in await self._reader.truncated_listings()
            for attribute in attributes:
                scopes.setdefault(attribute.scope, []).append(attribute.name)
        limit = _limit(params)
        scopes = {
            scope: scopes[scope] for scope in scopes if requested in (scope, "none")
        }
        is_partial |= any(len(names) > limit for names in scopes.values())
        return {scope: names[:limit] for scope, names in scopes.items()}, is_partial

    async def _attributes(
        self, params: QueryParams
    ) -> tuple[Iterable[Attribute], bool]:
        """Return the attributes of the spans that match ``q``, and whether that timed out."""
        if not (query := params.get("q")):
            return await self._searchable_attributes(), False
        # compare() enumerates every span and resource attribute.
        compare = Compare(Filter(None), 1, None, None)
        page = await self._series(
            params, SeriesExpression(parse_incomplete(query), compare)
        )
        names = (name for series in page.series for name, _ in series.labels[1:])
        fields = (_field(name) for name in dict.fromkeys(names))
        compared = [field for field in fields if isinstance(field, Attribute)]
        if not compared:
            return [], page.is_partial
        # The other scopes are not filtered, which would take one query per name.
        known = await self._searchable_attributes()
        return compared + [
            field for field in known if field.scope not in (Scope.SPAN, Scope.RESOURCE)
        ], page.is_partial

    async def _searchable_attributes(self) -> list[Attribute]:
        known = await self._reader.attributes()
        return [field for field in known if not field.name.startswith(PROFILE_PREFIX)]

    async def _values_v1(self, request: Request) -> Response:
        tag = _tag(request)
        known = INTRINSICS.get(tag)
        plain = Field(known) if known else Attribute(Scope.ANY, tag)
        field = LEGACY_FIELDS.get(tag, plain)
        values, is_partial = await self._field_values(request.query_params, field)
        strings = sorted({_text(value) for value in values})
        return json_response({"tagValues": strings, "metrics": progress(is_partial)})

    async def _values_v2(self, request: Request) -> Response:
        field = _field(_tag(request))
        raw_values, is_partial = await self._field_values(request.query_params, field)
        is_enum = field.type in _ENUMS
        values = [
            {
                "type": "keyword" if is_enum else _TYPES[type(value)],
                "value": _text(value),
            }
            for value in raw_values
        ]
        return json_response({"tagValues": values, "metrics": progress(is_partial)})

    async def _field_values(
        self, params: QueryParams, field: Attribute | Field
    ) -> tuple[list[Value], bool]:
        """Return a field's sorted values, and whether the result is partial."""
        if enum := _ENUMS.get(field.type):
            return [member.name.lower() for member in enum], False
        if isinstance(field, Field) and field.intrinsic in INFERRED_VALUES:
            return list(INFERRED_VALUES[field.intrinsic]), False
        if isinstance(field, Field) and (
            field.type is not Type.STRING or field.intrinsic in _UNLISTED
        ):
            return [], False
        spans = parse_incomplete(params.get("q", ""))
        labels, is_partial = await self._labels(
            params, of_matching_items(field, spans), spans
        )
        values = [value for value in map(typed, labels) if value not in (None, "")]
        return sorted(values, key=lambda value: (str(type(value)), value)), is_partial

    async def _labels(
        self, params: QueryParams, field: Attribute | Field, spans: SpansetExpression
    ) -> tuple[list[Label], bool]:
        """Return the distinct values of `field`, and whether some may be missing.

        Grouping sees only the first event or link of a span, so the query is repeated
        without the strings that are already known.
        """
        labels: dict[Label, None] = {}
        limit, remaining = _limit(params), field
        for _ in range(_MAX_ROUNDS):
            measure = MetricsFunction("count_over_time", None, (), (remaining,))
            counts = SeriesExpression(_having(remaining, spans), measure)
            top = MetricsFilter(counts, Top(limit + 1, is_bottom=False))
            page = await self._series(params, top)
            previous_count = len(labels)
            labels |= dict.fromkeys(series.labels[0][1] for series in page.series)
            is_done = len(labels) == previous_count or len(labels) > limit
            if is_done or page.is_partial or item_scope(field) is None:
                return list(labels)[:limit], page.is_partial or len(labels) > limit
            known = frozenset(label for label in labels if isinstance(label, str))
            if sum(map(len, known)) > _MAX_EXCLUDED_CHARS:
                break
            is_new = Unary("!", InSet(replace(field, where=None), known), Type.BOOLEAN)
            remaining = replace(field, where=all_of(field.where, is_new))
        return list(labels), True

    async def _series(self, params: QueryParams, metrics: Metrics) -> SeriesPage:
        start_ns, last_ns = search_range_ns(params)
        length_ns = last_ns + 1 - start_ns
        return await self._reader.series(
            SeriesQuery(
                metrics=metrics,
                start_ns=start_ns,
                end_ns=last_ns + 1,
                step_ns=length_ns,
            )
        )


def _having(field: Attribute | Field, spans: SpansetExpression) -> SpansetExpression:
    has = Binary("!=", field, CONSTANTS["nil"], Type.BOOLEAN)
    if not isinstance(spans, Filter):
        return Pipeline(spans, (Filter(has),))
    if spans.condition is None:
        return Filter(has)
    return Filter(Binary("&&", spans.condition, has, Type.BOOLEAN))


def _tag(request: Request) -> str:
    # Grafana 10 and 11 encode it twice.
    return unquote(bounded("tag", request.path_params["tag"]))


def _limit(params: QueryParams) -> int:
    param = get_param(params, "limit")
    # 0 means no limit.
    requested = 0 if param is None else parse_int(*param, 0, MAX_TIME_NS)
    return min(requested or MAX_VALUES, MAX_VALUES)


def _field(name: str) -> Attribute | Field:
    """Parse an unquoted field name such as ``span.http.route``, which may contain spaces."""
    if intrinsic := INTRINSICS.get(name):
        return Field(intrinsic)
    scope, dot, rest = name.partition(".")
    if not dot or not rest or scope not in tuple(Scope):
        raise InvalidQueryError(
            f"invalid field {name[:80]!r}; expected a name such as span.http.route, "
            "resource.service.name or .service.name"
        )
    return Attribute(Scope(scope), unquote_name(rest))


def _text(value: Value) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
