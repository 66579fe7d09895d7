"""What spans can be searched by: names of fields, and their values."""

from collections.abc import Iterable
from typing import Final, final
from urllib.parse import unquote

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.errors import InvalidQueryError
from zerostate.stack.api.params import MAX_TIME_NS, bounded, first, parse_int
from zerostate.stack.api.responses import answer
from zerostate.stack.api.tempo.errors import text_errors
from zerostate.stack.api.tempo.filters import finished_part
from zerostate.stack.api.tempo.legacy_search import OLD_NAMES
from zerostate.stack.api.tempo.params import search_range_ns
from zerostate.stack.api.tempo.values import progress, typed
from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.store import Reader, SeriesPage, SeriesQuery
from zerostate.stack.traceql.fields import CONSTANTS, INTRINSICS, plain_name
from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Compare,
    Field,
    Filter,
    Intrinsic,
    Measure,
    Metrics,
    Narrowed,
    Pipeline,
    Scope,
    Series,
    Spans,
    Top,
    Type,
    Value,
)

MAX_VALUES: Final = 10_000
"""Most names or values of an answer: twice what Grafana asks for. The commonest are kept."""

INTRINSIC: Final = "intrinsic"
"""The scope of what every span has."""

_WORDS: Final = {Type.KIND: SpanKind, Type.STATUS: StatusCode}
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
"""Of which every span has another, so that nobody would choose from a list."""


@final
class AttributesApi:
    """``/api/search/tags`` and ``/api/search/tag/{tag}/values``, in both versions."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    def routes(self) -> list[BaseRoute]:
        """Return the routes."""
        endpoints = {
            "/api/search/tags": self._names,
            "/api/v2/search/tags": self._scopes,
            "/api/search/tag/{tag:path}/values": self._texts,
            "/api/v2/search/tag/{tag:path}/values": self._values,
        }
        return [Route(path, text_errors(one)) for path, one in endpoints.items()]

    async def _names(self, request: Request) -> Response:
        scopes = await self._names_by_scope(request.query_params)
        wanted = request.query_params.get("scope")
        names = {
            name
            for scope, found in scopes.items()
            if scope != INTRINSIC or wanted
            for name in found
        }
        return answer({"tagNames": sorted(names), "metrics": {}})

    async def _scopes(self, request: Request) -> Response:
        scopes = await self._names_by_scope(request.query_params)
        found = [{"name": scope, "tags": names} for scope, names in scopes.items()]
        return answer({"scopes": found, "metrics": {}})

    async def _names_by_scope(self, params: QueryParams) -> dict[str, list[str]]:
        """Return the names of fields in the scope that is asked for, or in all."""
        wanted = params.get("scope") or "none"
        known = (*filter(None, Scope), INTRINSIC)
        if wanted not in (*known, "none"):
            raise InvalidQueryError(
                f"parameter 'scope' must be one of {', '.join(known)}, "
                f"is {wanted[:80]!r}"
            )
        scopes: dict[str, list[str]] = {INTRINSIC: sorted(INTRINSICS)}
        if wanted != INTRINSIC:
            for one in await self._attributes(params):
                scopes.setdefault(one.scope, []).append(one.name)
        limit = _limit(params)
        return {
            scope: names[:limit]
            for scope, names in scopes.items()
            if wanted in (scope, "none")
        }

    async def _attributes(self, params: QueryParams) -> Iterable[Attribute]:
        """Return the attributes that spans have: all spans, or those of a query."""
        if not (query := params.get("q")):
            return await self._reader.attributes()
        # It looks at every attribute of a span, and of its resource.
        compare = Compare(Filter(None), 1, None, None)
        page = await self._series(params, Series(finished_part(query), compare))
        names = (name for one in page.series for name, _ in one.labels[1:])
        fields = (_field(name) for name in dict.fromkeys(names))
        return [one for one in fields if isinstance(one, Attribute)]

    async def _texts(self, request: Request) -> Response:
        tag = _tag(request)
        known = INTRINSICS.get(tag)
        plain = Field(known) if known else Attribute(Scope.ANY, tag)
        field = OLD_NAMES.get(tag, plain)
        found, is_partial = await self._found(request.query_params, field)
        texts = sorted({_text(one) for one in found})
        return answer({"tagValues": texts, "metrics": progress(is_partial)})

    async def _values(self, request: Request) -> Response:
        field = _field(_tag(request))
        found, is_partial = await self._found(request.query_params, field)
        is_word = field.type in _WORDS
        values = [
            {"type": "keyword" if is_word else _TYPES[type(one)], "value": _text(one)}
            for one in found
        ]
        return answer({"tagValues": values, "metrics": progress(is_partial)})

    async def _found(
        self, params: QueryParams, field: Attribute | Field
    ) -> tuple[list[Value], bool]:
        """Return the values of a field, sorted, and whether there may be more."""
        if words := _WORDS.get(field.type):
            return [one.name.lower() for one in words], False
        if isinstance(field, Field) and (
            field.type is not Type.STRING or field.intrinsic in _UNLISTED
        ):
            return [], False
        measure = Measure("count_over_time", None, (), (field,))
        spans = _having(field, finished_part(params.get("q", "")))
        commonest = Top(_limit(params), is_bottom=False)
        page = await self._series(params, Narrowed(Series(spans, measure), commonest))
        found = (typed(one.labels[0][1]) for one in page.series)
        values = [one for one in found if one not in (None, "")]
        return sorted(values, key=lambda one: (str(type(one)), one)), page.is_partial

    async def _series(self, params: QueryParams, metrics: Metrics) -> SeriesPage:
        """Return series with a single step, the range that the request gives."""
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


def _having(field: Attribute | Field, spans: Spans) -> Spans:
    """Return those of some spans that have a field."""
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
    given = first(params, "limit")
    # 0 stands for no limit.
    wanted = 0 if given is None else parse_int(*given, 0, MAX_TIME_NS)
    return min(wanted or MAX_VALUES, MAX_VALUES)


def _field(name: str) -> Attribute | Field:
    """Return the field of a name such as ``span.http.route``, blanks and all."""
    if intrinsic := INTRINSICS.get(name):
        return Field(intrinsic)
    scope, dot, rest = name.partition(".")
    if not dot or not rest or scope not in tuple(Scope):
        raise InvalidQueryError(
            f"{name[:80]!r} is no field; attributes are written as span.http.route, "
            "resource.service.name or .service.name"
        )
    return Attribute(Scope(scope), plain_name(rest))


def _text(value: Value) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
