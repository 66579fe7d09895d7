"""The rules of `standard_form` as TraceQL conditions on stored spans. A contract test ties the two."""

import re
from collections.abc import Iterable, Sequence
from functools import cache

from zerostate.trace_analysis import conventions as keys
from zerostate.trace_analysis.query_text import (
    any_of,
    escaped,
    field_of,
    has_any,
    in_range,
    matches,
)
from zerostate.trace_analysis.requests.conventions import GRAPHQL_NAME, GRAPHQL_TYPE
from zerostate.trace_analysis.requests.roles import ID, MIN_ANSWERED_WAIT_S
from zerostate.trace_analysis.senders import conventions as table


@cache
def server() -> str:
    """Return the condition for server spans, and for the internal spans that stand for one."""
    has_target = has_any(*keys.ROUTE, *keys.URL_PATH)
    is_http = any_of([_dialect(), _all_of(has_any(*keys.HTTP_METHOD), has_target)])
    serving = _dialect([each for each in table.DIALECTS if each.serves])
    is_request = any_of([serving, _all_of('span:parentID = ""', is_http)])
    is_internal = "(kind = internal || kind = unspecified)"
    return any_of(["kind = server", _all_of(is_internal, is_request)])


def http_status(*ranges: range) -> str:
    """Return the condition for a status in some ranges, as a number or as text, in any dialect."""
    pattern = "|".join(map(_digits, ranges))

    def within(key: str) -> str:
        numbers = (in_range(key, each) for each in ranges)
        return " || ".join([*numbers, matches(field_of(key), f"({pattern})( .*)?")])

    spelled = any_of(map(within, table.STATUS_SPELLINGS))
    return any_of([*map(within, keys.HTTP_STATUS), _all_of(_has_method(), spelled)])


@cache
def failed_request() -> str:
    """Return the condition under which a `server` span has failed, even without an error status."""
    has_codes = has_any(*keys.HTTP_METHOD, *keys.RPC_SYSTEM, table.METHOD_KEY)
    has_error = has_any(keys.ERROR_TYPE, *table.THROWN)
    return any_of(
        [
            _failed_response(),
            _all_of(_cancelled_response(), f"!({_stream()})"),
            _all_of(has_codes, no_response(), has_error),
        ]
    )


@cache
def failed_call() -> str:
    """Like `failed_request`, for a client span."""
    is_http = _all_of(
        has_any(*keys.HTTP_METHOD),
        matches("instrumentation:name", table.RESPONSE_SCOPES),
    )
    has_waited = _all_of(f"duration >= {keys.MIN_WAIT_NS}ns", f"!({_stream()})")
    is_interrupted = _contains(field_of(keys.ERROR_TYPE), table.INTERRUPTION_ERRORS)
    has_error = _all_of(
        has_any(keys.ERROR_TYPE), any_of([has_waited, f"!({is_interrupted})"])
    )
    is_network = matches("instrumentation:name", f"{escaped(keys.NETWORK_SCOPE)}.*")
    is_unanswered = any_of([has_error, _all_of(has_waited, is_http)])
    return any_of(
        [
            _failed_response(),
            _all_of(has_waited, _cancelled_response()),
            _all_of(no_response(), is_unanswered, f"!({is_network})"),
        ]
    )


@cache
def implied_failure() -> str:
    """Return the condition for the spans that have failed without an error status."""
    failures = (
        _all_of(server(), failed_request()),
        _all_of("kind = client", failed_call()),
    )
    return _all_of("status != error", any_of(failures))


def says_caller_left() -> str:
    """Return the condition for the spans whose error can only mean that the caller has left."""
    return _has_error(table.CALLER_LEFT_ERRORS)


@cache
def caller_left() -> str:
    """Return the condition for the spans that show in any way that the caller has left."""
    is_interrupted = _all_of(
        "kind = server",
        _has_error(table.INTERRUPTION_ERRORS),
        f"!{http_status(range(500, 600))}",
    )
    return any_of([_cancelled_response(), says_caller_left(), is_interrupted])


@cache
def withdrawn() -> str:
    """Return the condition for a server span that shows by itself that its caller left early."""
    is_answered = _all_of(
        f"duration < {MIN_ANSWERED_WAIT_S}s", http_status(range(200, 400))
    )
    is_brief = any_of([f"duration < {keys.MIN_WAIT_NS}ns", is_answered])
    return _all_of(is_brief, caller_left())


def _has_error(pattern: str) -> str:
    fields = "statusMessage", *map(field_of, (keys.ERROR_TYPE, *table.THROWN))
    return any_of(_contains(each, pattern) for each in fields)


def renamed_to(operation: str) -> str:
    """Return the condition for the spans that get an operation's name from their attributes, if any can."""
    first, _, rest = operation.partition(" ")
    if first.lower() in ("query", "mutation", "subscription") and rest:
        return _all_of(
            _any_matches(GRAPHQL_TYPE, first), _any_matches(GRAPHQL_NAME, escaped(rest))
        )
    if not (rest and re.fullmatch(table.METHODS, first)):
        return ""
    literals = list(map(escaped, rest.split("/?")))
    route = f"({first} )?" + rf"/(?:{ID}|\?)".join(literals)
    segment = table.VARIABLE_SEGMENT.replace("[^/", "[^/?#")
    path = f"(?:{segment}|/{ID})".join(literals)
    return _all_of(
        matches("name", table.GENERIC_NAMES),
        _any_matches((*keys.HTTP_METHOD, table.METHOD_KEY), first),
        any_of([_routed(route), _all_of(f"!{_routed('.+')}", _at_path(path))]),
    )


def keeps_name(operation: str) -> str:
    """Return the further condition for the spans that are named like an operation, if it needs one."""
    if not re.fullmatch(table.GENERIC_NAMES, operation):
        return ""
    by_path = any_of(
        [
            _all_of("kind != server", _at_path("/.*")),
            _at_path(f"[^?#]*(?:{keys.PROBE_WORDS})(/[^?#]*)?"),
        ]
    )
    return f"!{any_of([_routed('.+'), by_path, has_any(*GRAPHQL_NAME)])}"


def _routed(pattern: str) -> str:
    return _any_matches((*keys.ROUTE, *table.ROUTE_SPELLINGS), pattern)


def _at_path(pattern: str) -> str:
    url = f"([a-z]+://[^/?#]*)?{pattern}([?#].*)?"
    first, last = map(int, table.UNMATCHED_STATUSES)
    return _all_of(
        _any_matches((*keys.URL_PATH, *table.PATH_SPELLINGS), url),
        f"!{http_status(range(first, last + 1))}",
    )


def _has_method() -> str:
    return matches(field_of(table.METHOD_KEY), table.METHODS)


def _dialect(dialects: Sequence[table.Dialect] = table.DIALECTS) -> str:
    marks = (
        _all_of(*(matches(field_of(key), text) for key, text in each.marks.items()))
        for each in dialects
    )
    return _all_of(_has_method(), any_of(marks))


def _failed_response() -> str:
    return any_of([http_status(range(500, 600)), _grpc(table.FAILED_GRPC_STATUSES)])


def _cancelled_response() -> str:
    code = int(table.CALLER_LEFT_STATUS)
    return any_of([http_status(range(code, code + 1)), _grpc(["CANCELLED"])])


def no_response() -> str:
    """Return the condition for the spans without a status code."""
    spelled = _all_of(_has_method(), http_status(range(100, 600)))
    numbers = (f"{field_of(key)} > 0" for key in keys.HTTP_STATUS)
    texts = _any_matches(keys.HTTP_STATUS, "[1-9].*")
    return f"!{any_of([*numbers, texts, has_any(*keys.RPC_STATUS), spelled])}"


def _grpc(names: Sequence[str]) -> str:
    codes = [keys.GRPC_STATUSES.index(name) for name in names]
    # Go and Connect spell the names in other cases, without underscores, and with one L.
    words = (name.replace("_", "_?").replace("LL", "LL?") for name in names)
    pattern = f"(?i){'|'.join([*words, *map(str, codes)])}"
    named = (key for key in keys.RPC_STATUS if key != keys.JSON_RPC_CODE)
    numbers = (f"{field_of(keys.GRPC_CODE)} = {code}" for code in codes)
    return any_of([*numbers, _any_matches(named, pattern)])


def _stream() -> str:
    return _contains("name", f"{keys.LONG_POLL_NAMES}|{table.STREAM_NAMES}")


def _digits(codes: range) -> str:
    """Return a pattern for the numbers of a range, which have three digits."""
    parts = []
    code = codes.start
    while code < codes.stop:
        free = max(
            n for n in range(3) if not code % 10**n and code + 10**n <= codes.stop
        )
        parts.append(f"{code // 10**free}{'.' * free}")
        code += 10**free
    return "|".join(parts)


def _contains(field: str, pattern: str) -> str:
    return matches(field, f"(?s).*({pattern}).*")


def _any_matches(names: Iterable[str], pattern: str) -> str:
    return any_of(matches(field_of(key), pattern) for key in names)


def _all_of(*conditions: str) -> str:
    return f"({' && '.join(conditions)})" if conditions[1:] else conditions[0]
