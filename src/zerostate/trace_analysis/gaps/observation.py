"""The facts that the traces of one service have, and those that they lack."""

import re
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import unquote

from zerostate.trace_analysis.findings.detectors import missing_spans
from zerostate.trace_analysis.gaps.kinds import GapKind
from zerostate.trace_analysis.reading.calls import CallKind, call_of, queue_of
from zerostate.trace_analysis.reading.origin import ORIGIN_KEYS
from zerostate.trace_analysis.reading.requests import (
    AnalysedSpan,
    Outcome,
    Request,
)
from zerostate.trace_analysis.reading.roles import DROPPED, is_health_check, rejection
from zerostate.trace_analysis.reading.span_state import STATE_ATTRIBUTE
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables.conventions import first_text
from zerostate.trace_analysis.timing.span_tree import SpanTree

RESOURCE_KEYS: Final = {
    GapKind.VERSION: ORIGIN_KEYS["version"],
    GapKind.INSTANCES: (*ORIGIN_KEYS["instance"], *ORIGIN_KEYS["process"]),
}
"""The resource attributes of which any one supplies a fact."""

ADDRESS_KEYS: Final = (
    *keys.PEER_KEYS["host"],
    *keys.PEER_KEYS["ip"],
    *keys.PEER_KEYS["database_host"],
)

_OF_EVERY_SERVER: Final = (GapKind.QUERIES, GapKind.CALLS, GapKind.LOGS, *RESOURCE_KEYS)
_REMOTE_CALLS: Final = (CallKind.HTTP, CallKind.RPC, CallKind.MODEL)

_ROUTE_IN_NAME: Final = re.compile(r"/[{:<\[]\w")
_PATH: Final = re.compile(r"(?:\w+://[^/]*)?([^?#]*)")


@dataclass(slots=True)
class Observations:
    """The evidence from a sample of one service's traces.

    Attributes:
        expected: The facts that apply to the service's kind of work.
        received: The facts that at least one span has.
        unknown_callers: The scopes with client spans of an unknown protocol.
        drivers: The scopes with queries or messages. Their other client spans, such as
            acknowledgements, are not calls to another service.
        forwards: Whether it passed a request on to another service under the same path, or has a proxy's flags.
        broken_traces: Those of the `settled_traces` in which it lost a parent span.
        unexplained: The operations that failed with neither an exception nor a message.
        dropped: The requests that ended without a response or an error, by operation.
        records_panics: Whether a request ended with an error instead of a response.
    """

    expected: set[GapKind] = field(default_factory=set)
    received: set[GapKind] = field(default_factory=set)
    scopes: set[str] = field(default_factory=set)
    unknown_callers: set[str] = field(default_factory=set)
    drivers: set[str] = field(default_factory=set)
    language: str = ""
    is_peer: bool = False
    forwards: bool = False
    settled_traces: int = 0
    broken_traces: int = 0
    unexplained: set[str] = field(default_factory=set)
    dropped: Counter[str] = field(default_factory=Counter)
    records_panics: bool = False

    def add_resource(self, attributes: Mapping[str, object]) -> None:
        language = first_text(attributes, *ORIGIN_KEYS["language"])
        self.language = self.language or language
        self.is_peer |= bool(first_text(attributes, *ORIGIN_KEYS["peer"]))
        for kind, names in RESOURCE_KEYS.items():
            if first_text(attributes, *names):
                self.received.add(kind)

    def add_trace(self, tree: SpanTree, own: set[int], *, is_settled: bool) -> None:
        """Observe the spans `own`. Unless the trace `is_settled`, more may still arrive."""
        for index in own:
            self._add_span(tree.spans[index])
        parents = set(tree.parents.values())
        for entry, request in tree.requests.by_entry.items():
            span = tree.spans[entry]
            if entry not in own:
                self.forwards |= _is_forwarded(tree, entry, own)
            elif request.work.is_received:
                self._add_request(span, request, is_named=request.naming != entry)
            elif entry not in tree.calls:
                is_function = first_text(span.attributes, *keys.CODE_FUNCTION)
                if (entry in parents or is_function) and entry not in tree.steps:
                    # The spans of a job or a script take the place of server spans.
                    self.received.add(GapKind.SERVER_SPANS)
            elif span.timed.is_root and _is_lone_call(tree, own, entry):
                self.expected.add(GapKind.SERVER_SPANS)
        if is_settled:
            self.settled_traces += 1
            self.broken_traces += any(
                own.intersection(finding.spans) for finding in missing_spans(tree)
            )

    def _add_span(self, span: AnalysedSpan) -> None:
        self.scopes.add(span.scope)
        self.forwards |= bool(first_text(span.attributes, *keys.PROXY_FLAGS))
        if queue_of(span.attributes):
            self.drivers.add(span.scope)
        call = call_of(span.name, span.attributes, is_client=span.timed.is_client)
        if call is None:
            return
        if call.kind in _REMOTE_CALLS:
            self.received.add(GapKind.CALLS)
        elif call.kind is CallKind.UNKNOWN:
            self.unknown_callers.add(span.scope)
        elif call.kind is CallKind.QUERY:
            self.drivers.add(span.scope)
            self.received.add(GapKind.QUERIES)
            self._add_database(span.attributes)
            if first_text(span.attributes, *keys.STATEMENT):
                self.received.add(GapKind.STATEMENTS)
            elif first_text(span.attributes, *keys.DB_SYSTEM) in keys.SQL_DIALECTS:
                # Other databases may have no query language.
                self.expected.add(GapKind.STATEMENTS)

    def _add_database(self, attributes: Mapping[str, object]) -> None:
        dialect = keys.SQL_DIALECTS.get(first_text(attributes, *keys.DB_SYSTEM))
        if first_text(attributes, *ADDRESS_KEYS):
            self.received.add(GapKind.ADDRESSES)
        elif dialect not in (None, "sqlite"):
            self.expected.add(GapKind.ADDRESSES)

    def _add_request(
        self, span: AnalysedSpan, request: Request, *, is_named: bool
    ) -> None:
        self.received.add(GapKind.SERVER_SPANS)
        attributes = span.attributes
        if first_text(attributes, *keys.ROUTE) or _ROUTE_IN_NAME.search(span.name):
            self.received.add(GapKind.ROUTES)
        if first_text(attributes, *keys.HTTP_STATUS):
            self.received.add(GapKind.STATUSES)
        if rejection(attributes, has_error_status=span.is_failed) == DROPPED:
            self.dropped[request.operation] += 1
        elif span.is_server and span.is_failed:
            self.records_panics |= not first_text(attributes, *keys.STATUS_KEYS)
        # These requests may never reach the router or the application's code.
        if request.outcome is Outcome.REJECTED or is_health_check(request.operation):
            return
        self.expected.update(_OF_EVERY_SERVER)
        # A serverless function may record only the URL of its request.
        is_http = first_text(attributes, *keys.HTTP_METHOD, *keys.URL)
        is_rpc = is_named or first_text(attributes, *keys.RPC_METHOD)
        if span.is_server and is_http and not is_rpc:
            self.expected.add(GapKind.ROUTES)
            # A request that failed or is still running may have sent no response.
            is_unfinished = span.is_failed or STATE_ATTRIBUTE in attributes
            if not is_unfinished:
                self.expected.add(GapKind.STATUSES)


def _is_lone_call(tree: SpanTree, own: set[int], root: int) -> bool:
    """Return whether a call is neither a worker's poll nor a client's request to a traced service."""
    return len(own) == len(tree.spans) and not tree.calls[root].is_blocking


def _is_forwarded(tree: SpanTree, entry: int, own: set[int]) -> bool:
    parent = tree.parents[entry]
    if parent is None or parent not in own:
        return False
    incoming = tree.spans[tree.entries[parent]]
    path = _path(tree.spans[entry])
    # A proxy may strip a prefix.
    return incoming.is_server and bool(path) and _path(incoming).endswith(path)


def _path(span: AnalysedSpan) -> str:
    match = _PATH.match(first_text(span.attributes, *keys.URL_PATH, *keys.URL))
    return unquote(match[1]) if match else ""
