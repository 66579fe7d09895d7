"""TraceQL conditions for the stored spans from which work may have taken its name.

They find at least those spans, so that the model of a request needs to read only their traces.
"""

import re
from collections.abc import Iterable

from zerostate.trace_analysis.reading.query_text import (
    all_of,
    any_of,
    escaped,
    field_of,
    matches,
    quoted,
)
from zerostate.trace_analysis.reading.roles import ID, ID_IN_NAME, MAX_NAME_CHARS
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables import dialects
from zerostate.trace_analysis.reading.tables.role_keys import GRAPHQL_NAME, GRAPHQL_TYPE


def may_name(operation: str) -> str:
    """Return the condition for the spans whose name or attributes may give an operation's name."""
    # A name is truncated before its ids are replaced, so its length does not show that it was.
    may_be_truncated = "?" in operation
    conditions = (
        recorded_as(operation, is_prefix=may_be_truncated),
        renamed_to(operation, is_prefix=may_be_truncated),
    )
    return any_of(filter(None, conditions))


def may_name_work(operation: str) -> str:
    """Like `may_name`, with the spans whose route may name the request around them."""
    _, _, route = operation.partition(" ")
    if not route.startswith("/"):
        return may_name(operation)
    pattern = rf"(?:{ID_IN_NAME}|[/ ]\?)".join(map(escaped, re.split(r"[/ ]\?", route)))
    may_be_truncated = "?" in operation or len(operation) == MAX_NAME_CHARS
    fields = *keys.ROUTE, *dialects.ROUTE_SPELLINGS, dialects.PATH_SPELLINGS[0]
    inner = _any_matches(fields, pattern + ".*" * may_be_truncated)
    return any_of([may_name(operation), inner])


def recorded_as(operation: str, *, is_prefix: bool = False) -> str:
    """Return the condition for the spans whose own name is an operation, with ids for ``?``."""
    literals = re.split(r"[/ ]\?", operation)
    is_truncated = is_prefix or len(operation) == MAX_NAME_CHARS
    if len(literals) == 1 and not is_truncated:
        return f"name = {quoted(operation)}"
    pattern = rf"(?:{ID_IN_NAME}|[/ ]\?)".join(map(escaped, literals))
    return matches("name", pattern + ".*" * is_truncated)


def renamed_to(operation: str, *, is_prefix: bool = False) -> str:
    """Return the condition for the spans whose attributes may give an operation's name, if any can."""
    if re.fullmatch(dialects.METHODS, operation):
        return _unknown_paths(operation)
    first, _, rest = operation.partition(" ")
    if not (rest and re.fullmatch("[A-Za-z_]+", first)):
        return ""
    literals = list(map(escaped, rest.split("/?")))
    ending = ".*" * (is_prefix or len(operation) == MAX_NAME_CHARS)
    if first.lower() in ("query", "mutation", "subscription"):
        name = _any_matches(GRAPHQL_NAME, escaped(rest) + ending)
        return all_of([_any_matches(GRAPHQL_TYPE, first), name])
    route = f"({first} )?" + rf"/(?:{ID}|\?)".join(literals) + ending
    segment = dialects.VARIABLE_SEGMENT.replace("[^/", "[^/?#")
    path = f"(?:{segment}|/{ID})".join(literals) + ending
    url = f"([a-z]+://[^/?#]*)?{path}([?#].*)?"
    targets = [
        _any_matches((*keys.ROUTE, *dialects.ROUTE_SPELLINGS), route),
        _any_matches((*keys.URL_PATH, *dialects.PATH_SPELLINGS), url),
    ]
    method = _any_matches((*keys.HTTP_METHOD, dialects.METHOD_KEY), first)
    return all_of([matches("name", dialects.GENERIC_NAMES), method, any_of(targets)])


def _unknown_paths(method: str) -> str:
    """Return the condition for the spans that `names_unknown_path` may accept."""
    status = dialects.UNMATCHED_STATUS
    is_unmatched = any_of(
        f"{field_of(key)} = {value}"
        for key in keys.HTTP_STATUS
        for value in (status, quoted(status))
    )
    lacks_route = f"!({_any_matches(keys.ROUTE, '.+')})"
    return all_of([matches("name", f"(?s){method} /.*"), is_unmatched, lacks_route])


def _any_matches(names: Iterable[str], pattern: str) -> str:
    return any_of(matches(field_of(key), pattern) for key in names)
