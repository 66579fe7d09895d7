"""The query for failed operations and top-level resolvers, which the HTTP API publishes."""

from collections.abc import Iterable

from zerostate.stack.selection.request_queries import FAILED_SPAN, MARKED
from zerostate.trace_analysis.reading.query_text import (
    all_of,
    any_of,
    field_of,
    has_any,
    matches,
    quoted,
)
from zerostate.trace_analysis.reading.roles import FIELD_NAME
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables import role_keys


def inner_failures() -> str:
    top_level = f"[./]*{FIELD_NAME}[./]*"
    resolver = any_of(matches(field_of(e), top_level) for e in role_keys.GRAPHQL_PATH)
    own = f"{{ {MARKED} && {any_of([resolver, _operation()])} && {FAILED_SPAN} }}"
    body = f"{{ {MARKED} && {_is_among('name', role_keys.RESOLVER_BODY_NAMES)} }}"
    return f"({own} || ({body} < {{ {resolver} }}))"


def _operation() -> str:
    by_scope = [
        _is_among("instrumentation:name", role_keys.GRAPHQL_SCOPES),
        has_any(*role_keys.COMPONENT),
        f"!({has_any(*role_keys.GRAPHQL_PATH)})",
    ]
    marks = [
        has_any(*role_keys.GRAPHQL_TYPE, *keys.MCP_METHOD),
        *(f"{field_of(key)} = {quoted(keys.JSON_RPC)}" for key in keys.RPC_SYSTEM),
        all_of(by_scope),
    ]
    return all_of(["kind != client", any_of(marks)])


def _is_among(field: str, words: Iterable[str]) -> str:
    return matches(field, "|".join(sorted(words)))
