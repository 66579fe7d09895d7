"""The rules of `standard_form` as TraceQL conditions on stored spans. A contract test ties the two.

Each comparison of a value is costly to compile for ClickHouse, unlike a test for ``nil``, so the
conditions have as few as possible.
"""

import re
from collections.abc import Iterable, Sequence
from functools import cache

from zerostate.trace_analysis.reading.query_text import (
    any_of,
    escaped,
    field_of,
    has_any,
    matches,
)
from zerostate.trace_analysis.reading.roles import ID, MIN_ANSWERED_WAIT_S
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables import dialects as table
from zerostate.trace_analysis.reading.tables.role_keys import GRAPHQL_NAME, GRAPHQL_TYPE


@cache
def server() -> str:
    """Return the condition for server spans, and for the internal spans that stand for one."""
    has_target = has_any(*keys.ROUTE, *keys.URL_PATH)
    is_http = any_of([_dialect(), _all_of(has_any(*keys.HTTP_METHOD), has_target)])
    serving = _dialect([each for each in table.DIALECTS if each.serves])
    is_request = any_of([serving, _all_of('span:parentID = ""', is_http)])
    is_internal = "(kind = internal || kind = unspecified)"
    return any_of(["kind = server", _all_of(is_internal, is_request)])


def http_status(comparison: str, *further: str) -> str:
    """Return the condition for a status that passes comparisons such as ``>= 500``, in any dialect."""

    def passes(key: str) -> str:
        return _all_of(*(f"{field_of(key)} {each}" for each in (comparison, *further)))

    spelled = any_of(map(passes, table.STATUS_SPELLINGS))
    return any_of([*map(passes, keys.HTTP_STATUS), _all_of(_has_method(), spelled)])


def spelled_status(status: str) -> str:
    """Return the condition for a status in a dialect, which a phrase may follow."""
    numbers = (f"{field_of(key)} = {status}" for key in table.STATUS_SPELLINGS)
    return any_of([*numbers, status_phrase(status)])


def no_response() -> str:
    """Return the condition for the spans without a status code."""
    spelled = _all_of(has_any(table.METHOD_KEY), has_any(*table.STATUS_SPELLINGS))
    return f"!{any_of([_standard_status('> 0'), has_any(*keys.RPC_STATUS), spelled])}"


def status_phrase(code: str) -> str:
    """Return the condition for a status such as ``404 Not Found``, given a pattern of its code."""
    return _any_matches(table.STATUS_SPELLINGS, f"({code}) .*")


def dropped() -> str:
    """Return the condition for the requests that `roles.rejection` takes for dropped."""
    recorders = table.RESPONSE_RECORDERS.items()
    is_started = any_of(matches(field_of(key), text) for key, text in recorders)
    return _all_of(is_started, no_response(), "status != error")


@cache
def failed_request() -> str:
    """Return the condition under which a `server` span has failed, even without an error status."""
    return any_of([_failed_response(), _unanswered_request()])


@cache
def failed_call() -> str:
    """Like `failed_request`, for a client span."""
    return any_of([_failed_response(), _unanswered_call()])


@cache
def may_imply_failure() -> str:
    """Return a condition for at least the spans that have failed without an error status."""
    is_unanswered = _all_of("kind = client", _unanswered_call())
    failures = _failed_response(), _unanswered_request(), is_unanswered
    return _all_of("status != error", any_of(failures))


def _failed_response() -> str:
    is_unary = any_of(
        [f"!{has_any(*keys.RPC_STATUS)}", f"duration < {table.MIN_STREAM_NS}ns"]
    )
    is_cancelled = _all_of(_cancelled_response(), is_unary, f"!({_stream()})")
    http = http_status(">= 500")
    phrase = status_phrase("5[0-9][0-9]")
    is_flagged = f"{field_of(table.ERROR_FLAG)} = true"
    return any_of(
        [
            http,
            phrase,
            is_flagged,
            _grpc(table.FAILED_GRPC_STATUSES),
            is_cancelled,
        ]
    )


def _unanswered_request() -> str:
    has_codes = has_any(*keys.HTTP_METHOD, *keys.RPC_SYSTEM, table.METHOD_KEY)
    return _all_of(has_any(keys.ERROR_TYPE, *table.THROWN), has_codes, no_response())


def _unanswered_call() -> str:
    has_waited = _all_of(f"duration >= {keys.MIN_WAIT_NS}ns", f"!({_stream()})")
    is_interrupted = _contains(field_of(keys.ERROR_TYPE), table.INTERRUPTION_ERRORS)
    is_network = matches("instrumentation:name", f"{escaped(keys.NETWORK_SCOPE)}.*")
    has_error = _all_of(
        has_any(keys.ERROR_TYPE),
        any_of([has_waited, f"!({is_interrupted})"]),
        f"!({is_network})",
    )
    records_responses = matches("instrumentation:name", table.RESPONSE_SCOPES)
    is_silent = _all_of(has_any(*keys.HTTP_METHOD), has_waited, records_responses)
    return _all_of(any_of([has_error, is_silent]), no_response())


def says_caller_left() -> str:
    """Return the condition for the spans whose error can only mean that the caller has left."""
    return _has_error(table.CALLER_LEFT_ERRORS)


def may_be_cancelled() -> str:
    """Return a condition for at least the failed spans that show that the caller has left."""
    pattern = f"{table.CALLER_LEFT_ERRORS}|{table.INTERRUPTION_ERRORS}"
    return any_of([_cancelled_response(), _has_error(pattern)])


@cache
def withdrawn() -> str:
    """Return the condition for a span that shows by itself that its caller left early."""
    is_interrupted = _all_of(
        _has_error(table.INTERRUPTION_ERRORS),
        f"!{_standard_status('>= 500')}",
        f"!{_grpc(table.FAILED_GRPC_STATUSES)}",
    )
    has_left = any_of([_cancelled_response(), says_caller_left(), is_interrupted])
    is_answered = _all_of(
        f"duration < {MIN_ANSWERED_WAIT_S}s", "status = error", http_status("< 400")
    )
    is_brief = any_of([f"duration < {keys.MIN_WAIT_NS}ns", is_answered])
    is_timeout = _standard_status(f"= {table.TIMEOUT_STATUS}")
    return _all_of(is_brief, has_left, f"!{is_timeout}")


def _cancelled_response() -> str:
    http = http_status(f"= {table.CALLER_LEFT_STATUS}")
    return any_of([http, _disconnect(), _grpc(["CANCELLED"])])


def _disconnect() -> str:
    is_flagged = _any_matches(keys.PROXY_FLAGS, f"(.*,)?{table.CALLER_LEFT_FLAG}(,.*)?")
    return _all_of(is_flagged, f"!{_standard_status('> 0')}")


def _standard_status(comparison: str) -> str:
    return any_of(f"{field_of(key)} {comparison}" for key in keys.HTTP_STATUS)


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
    if not (rest and re.fullmatch("[A-Za-z_]+", first)):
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
    probe = f"[^?#]*(?:{keys.PROBE_WORDS})/?([?#].*)?"
    is_probe = _any_matches((*keys.URL_PATH, *table.PATH_SPELLINGS), probe)
    has_crashed = _all_of(has_any(*table.THROWN), no_response())
    by_path = _all_of(
        any_of(["kind != server", is_probe, has_crashed]), _at_path("/.*")
    )
    return f"!{any_of([_routed('.+'), by_path, has_any(*GRAPHQL_NAME)])}"


def _routed(pattern: str) -> str:
    return _any_matches((*keys.ROUTE, *table.ROUTE_SPELLINGS), pattern)


def _at_path(pattern: str) -> str:
    url = f"([a-z]+://[^/?#]*)?{pattern}([?#].*)?"
    is_unmatched = http_status(f"= {table.UNMATCHED_STATUS}")
    return _all_of(
        _any_matches((*keys.URL_PATH, *table.PATH_SPELLINGS), url),
        f"!{is_unmatched}",
    )


def _has_method() -> str:
    return matches(field_of(table.METHOD_KEY), table.METHODS)


def _dialect(dialects: Sequence[table.Dialect] = table.DIALECTS) -> str:
    marks = (
        _all_of(*(matches(field_of(key), text) for key, text in each.marks.items()))
        for each in dialects
    )
    return _all_of(_has_method(), any_of(marks))


def _grpc(names: Sequence[str]) -> str:
    codes = [keys.GRPC_STATUSES.index(name) for name in names]
    # Go and Connect spell the names in other cases, without underscores, and with one L.
    words = (name.replace("_", "_?").replace("LL", "LL?") for name in names)
    pattern = f"(?i){'|'.join([*words, *map(str, codes)])}"
    named = (
        k for k in keys.RPC_STATUS if k not in (keys.JSON_RPC_CODE, keys.GRPC_CODE)
    )
    numbers = (f"{field_of(keys.GRPC_CODE)} = {code}" for code in codes)
    return any_of([*numbers, _any_matches(named, pattern)])


def _stream() -> str:
    return _contains("name", f"{keys.LONG_POLL_NAMES}|{table.STREAM_NAMES}")


def _contains(field: str, pattern: str) -> str:
    return matches(field, f"(?s).*({pattern}).*")


def _any_matches(names: Iterable[str], pattern: str) -> str:
    return any_of(matches(field_of(key), pattern) for key in names)


def _all_of(*conditions: str) -> str:
    return f"({' && '.join(conditions)})" if conditions[1:] else conditions[0]
