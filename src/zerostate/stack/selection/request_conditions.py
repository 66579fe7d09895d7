"""The model of a request as TraceQL, for the links from a figure to its traces."""

from collections.abc import Iterable

from zerostate.stack.selection.trace_sample import quoted
from zerostate.trace_analysis.reading import conditions as senders
from zerostate.trace_analysis.reading.query_text import any_of, has_any
from zerostate.trace_analysis.reading.requests import MIN_ABANDONED_NS
from zerostate.trace_analysis.reading.roles import FIELD_NAME, rejection
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables import role_keys
from zerostate.trace_analysis.reading.tables.dialects import CALLER_LEFT_STATUS


def served(*, is_respelled: bool = False) -> str:
    """Return the condition for the spans at which a request starts."""
    processing = (f'span.{key} = "process"' for key in keys.MESSAGING_OPERATION)
    consuming = f"(kind = client && {any_of(processing)})"
    return any_of([_server(is_respelled=is_respelled), "kind = consumer", consuming])


def rejected(*, is_respelled: bool = False) -> str:
    """Return the condition for a server span or an operation that declined its request."""
    codes = map(str, range(100, int(CALLER_LEFT_STATUS)))
    ranges = _ranges(_rejections(keys.HTTP_STATUS[0], codes)[0])
    if is_respelled:
        http = [senders.http_status(f">= {e[0]}", f"<= {e[-1]}") for e in ranges]
        http += senders.dropped(), senders.status_phrase("40[^8]|4[1-8].")
    else:
        # Other withdrawn requests can be recognised only in their trace.
        has_left = any_of(f"span.{k} = {CALLER_LEFT_STATUS}" for k in keys.HTTP_STATUS)
        http = [any_of(_within(key, ranges)) for key in keys.HTTP_STATUS]
        http.append(
            f"({has_left} && status != error && duration < {keys.MIN_WAIT_NS}ns)"
        )
    statuses = [
        *http,
        *map(_rpc_rejection, keys.RPC_STATUS),
        _unknown_resource(),
    ]
    responds = any_of([_server(is_respelled=is_respelled), _operation()])
    return f"({responds} && {any_of(statuses)})"


def _server(*, is_respelled: bool) -> str:
    return senders.server() if is_respelled else "kind = server"


def inner_failures() -> str:
    """Return a query for the operations and resolvers that fail the request above them."""
    top_level = quoted(f"[./]*{FIELD_NAME}[./]*")
    resolvers = [f"span.{key} =~ {top_level}" for key in role_keys.GRAPHQL_PATH]
    codes = _pattern(keys.JSON_RPC_REJECTIONS)
    declined = any_of(
        _rpc_rejection(key) if key == keys.JSON_RPC_CODE else f"span.{key} =~ {codes}"
        for key in keys.RPC_STATUS
        if key != keys.GRPC_CODE
    )
    deciding = any_of([*resolvers, _operation()])
    own = (
        f"{{ status = error && {deciding} && !({declined} || {_unknown_resource()}) }}"
    )
    body = f"{{ status = error && name =~ {_pattern(role_keys.RESOLVER_BODY_NAMES)} }}"
    return f"({own} || ({body} < {{ {any_of(resolvers)} }}))"


def may_be_abandoned() -> str:
    """Return a condition for at least the spans that fail a request without any error status."""
    is_rpc = any_of(f"span.{key} != nil" for key in keys.RPC_SYSTEM)
    handler = f"(kind = internal && {has_any(*keys.ROUTE)})"
    operation = any_of([_operation(), f"(kind = server && {is_rpc})", handler])
    return f"(status != error && duration >= {MIN_ABANDONED_NS}ns && {operation})"


def may_change_outcome() -> str:
    """Return a condition for at least the spans that give a request another outcome than its status."""
    inner = [
        _operation(),
        senders.may_be_cancelled(),
        *(f"span.{key} != nil" for key in role_keys.GRAPHQL_PATH),
        f"name =~ {_pattern(role_keys.RESOLVER_BODY_NAMES)}",
    ]
    marked = f"(status = error && {any_of(inner)})"
    implied = f"(status != error && kind != client && {senders.failed_request()})"
    return any_of([marked, implied, may_be_abandoned()])


def _operation() -> str:
    by_scope = [
        f"instrumentation:name =~ {_pattern(role_keys.GRAPHQL_SCOPES)}",
        any_of(f"span.{key} != nil" for key in role_keys.COMPONENT),
        *(f"span.{key} = nil" for key in role_keys.GRAPHQL_PATH),
    ]
    marks = [
        *(f"span.{key} != nil" for key in (*role_keys.GRAPHQL_TYPE, *keys.MCP_METHOD)),
        *(f"span.{key} = {quoted(keys.JSON_RPC)}" for key in keys.RPC_SYSTEM),
        f"({' && '.join(by_scope)})",
    ]
    return f"(kind != client && {any_of(marks)})"


def _unknown_resource() -> str:
    is_mcp = any_of(f"span.{key} != nil" for key in keys.MCP_METHOD)
    codes = (
        f"span.{key} = {keys.MCP_NOT_FOUND if key == keys.JSON_RPC_CODE else quoted(keys.MCP_NOT_FOUND)}"
        for key in keys.RPC_STATUS
        if key != keys.GRPC_CODE
    )
    return f"({is_mcp} && {any_of(codes)})"


def _rpc_rejection(key: str) -> str:
    grpc_codes = range(len(keys.GRPC_STATUSES))
    if key == keys.GRPC_CODE:
        return _numeric_rejection(key, grpc_codes)
    if key == keys.JSON_RPC_CODE:
        return _numeric_rejection(key, map(int, keys.JSON_RPC_REJECTIONS))
    names = [*keys.GRPC_STATUSES, *map(str, grpc_codes), *keys.JSON_RPC_REJECTIONS]
    # Go and Connect spell the names in other cases, and Go without underscores.
    always, unless_marked = (
        f"span.{key} =~ {quoted('(?i)' + '|'.join(each).replace('_', '_?'))}"
        for each in _rejections(key, sorted(names))
    )
    return f"({always} || ({unless_marked} && status != error))"


def _numeric_rejection(key: str, codes: Iterable[int]) -> str:
    always, unless_marked = _rejections(key, map(str, sorted(codes)))
    terms = _within(key, _ranges(always))
    terms += (f"(span.{key} = {code} && status != error)" for code in unless_marked)
    return any_of(terms)


def _ranges(codes: Iterable[str]) -> list[range]:
    numbers = list(map(int, codes))
    firsts = (code for code in numbers if code - 1 not in numbers)
    ends = (code + 1 for code in numbers if code + 1 not in numbers)
    return list(map(range, firsts, ends))


def _within(key: str, ranges: Iterable[range]) -> list[str]:
    field = f"span.{key}"
    return [
        f"({field} >= {each[0]} && {field} <= {each[-1]})"
        if len(each) > 1
        else f"{field} = {each[0]}"
        for each in ranges
    ]


def _rejections(key: str, values: Iterable[str]) -> tuple[list[str], list[str]]:
    """Return the values that always reject, and those that do without an error status."""
    always = []
    unless_marked = []
    for value in values:
        if rejection({key: value}, has_error_status=True):
            always.append(value)
        elif rejection({key: value}, has_error_status=False):
            unless_marked.append(value)
    return always, unless_marked


def _pattern(words: Iterable[str]) -> str:
    return quoted("|".join(sorted(words)))
