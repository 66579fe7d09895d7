"""The model of a request as TraceQL, for the links from a figure to its traces."""

from collections.abc import Iterable

from zerostate.stack.selection.trace_sample import quoted
from zerostate.trace_analysis import conventions as keys
from zerostate.trace_analysis.requests import conventions as role_keys
from zerostate.trace_analysis.requests.model import MIN_ABANDONED_NS
from zerostate.trace_analysis.requests.roles import FIELD_NAME, rejection


def served() -> str:
    """Return the condition for the spans at which a request starts."""
    processing = (f'span.{key} = "process"' for key in keys.MESSAGING_OPERATION)
    consuming = f"(kind = client && {_any_of(processing)})"
    return _any_of(["kind = server", "kind = consumer", consuming])


def rejected() -> str:
    """Return the condition for a server span or an operation that declined its request."""
    statuses = [
        *map(_http_rejection, keys.HTTP_STATUS),
        *map(_rpc_rejection, keys.RPC_STATUS),
        _unknown_resource(),
    ]
    return f"({_any_of(['kind = server', _operation()])} && {_any_of(statuses)})"


def inner_failures() -> str:
    """Return a query for the operations and resolvers that fail the request above them."""
    top_level = quoted(f"[./]*{FIELD_NAME}[./]*")
    resolvers = [f"span.{key} =~ {top_level}" for key in role_keys.GRAPHQL_PATH]
    codes = _pattern(keys.JSON_RPC_REJECTIONS)
    declined = _any_of(
        _rpc_rejection(key) if key == keys.JSON_RPC_CODE else f"span.{key} =~ {codes}"
        for key in keys.RPC_STATUS
        if key != keys.GRPC_CODE
    )
    deciding = _any_of([*resolvers, _operation()])
    own = (
        f"{{ status = error && {deciding} && !({declined} || {_unknown_resource()}) }}"
    )
    body = f"{{ status = error && name =~ {_pattern(role_keys.RESOLVER_BODY_NAMES)} }}"
    return f"({own} || ({body} < {{ {_any_of(resolvers)} }}))"


def may_be_abandoned() -> str:
    """Return a condition for at least the spans that fail a request without any error status."""
    is_rpc = _any_of(f"span.{key} != nil" for key in keys.RPC_SYSTEM)
    operation = _any_of([_operation(), f"(kind = server && {is_rpc})"])
    return f"(status != error && duration >= {MIN_ABANDONED_NS}ns && {operation})"


def may_fail_request() -> str:
    """Return a condition for at least the operations and resolvers that fail the request above them."""
    inner = [
        _operation(),
        *(f"span.{key} != nil" for key in role_keys.GRAPHQL_PATH),
        f"name =~ {_pattern(role_keys.RESOLVER_BODY_NAMES)}",
    ]
    return f"((status = error && {_any_of(inner)}) || {may_be_abandoned()})"


def _operation() -> str:
    by_scope = [
        f"instrumentation:name =~ {_pattern(role_keys.GRAPHQL_SCOPES)}",
        _any_of(f"span.{key} != nil" for key in role_keys.COMPONENT),
        *(f"span.{key} = nil" for key in role_keys.GRAPHQL_PATH),
    ]
    marks = [
        *(f"span.{key} != nil" for key in (*role_keys.GRAPHQL_TYPE, *keys.MCP_METHOD)),
        *(f"span.{key} = {quoted(keys.JSON_RPC)}" for key in keys.RPC_SYSTEM),
        f"({' && '.join(by_scope)})",
    ]
    return f"(kind != client && {_any_of(marks)})"


def _unknown_resource() -> str:
    is_mcp = _any_of(f"span.{key} != nil" for key in keys.MCP_METHOD)
    codes = (
        f"span.{key} = {keys.MCP_NOT_FOUND if key == keys.JSON_RPC_CODE else quoted(keys.MCP_NOT_FOUND)}"
        for key in keys.RPC_STATUS
        if key != keys.GRPC_CODE
    )
    return f"({is_mcp} && {_any_of(codes)})"


def _http_rejection(key: str) -> str:
    return _numeric_rejection(key, range(100, 600))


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
    numbers = list(map(int, always))
    firsts = [code for code in numbers if code - 1 not in numbers]
    lasts = [code for code in numbers if code + 1 not in numbers]
    field = f"span.{key}"
    terms = [
        f"{field} = {first}"
        if first == last
        else f"({field} >= {first} && {field} <= {last})"
        for first, last in zip(firsts, lasts, strict=True)
    ]
    terms += (f"({field} = {code} && status != error)" for code in unless_marked)
    return _any_of(terms)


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


def _any_of(conditions: Iterable[str]) -> str:
    return f"({' || '.join(conditions)})"
