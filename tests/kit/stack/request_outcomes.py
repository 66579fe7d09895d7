"""Traces whose spans do not show the operation or the outcome of their request."""

from functools import partial
from typing import Final

from kit.stack.spans import of_service, span
from zerostate.stack.otlp import ResourceSpans, SpanKind

PAID, FAILED, HANDLED, PROXIED, NESTED, INVALID, ABORTED = range(0x7101, 0x7108)
FOUND, MISSING, MARKED_MISSING, CRASHED, POLL = range(0x7201, 0x7206)

TITLES: Final = {
    PAID: ("mutation Pay", False),
    FAILED: ("mutation Pay", True),
    HANDLED: ("mutation Pay", False),
    PROXIED: ("mutation Pay", True),
    NESTED: ("mutation Pay", False),
    ABORTED: ("mutation Pay", True),
    INVALID: ("mutation Pay", False),
    MARKED_MISSING: (f"GET /items/{MARKED_MISSING}", False),
    CRASHED: (f"GET /items/{CRASHED}", True),
}
"""The name of each trace, and whether its request failed."""

_OPERATION: Final = (("graphql.operation.type", "mutation"),)


def traces(start_ms: int = 0) -> list[ResourceSpans]:
    inner = partial(span, start_ms=start_ms + 1)

    def server(trace, number, name, status, **fields):
        method, _, path = name.partition(" ")
        attributes = (
            ("http.method", method),
            ("http.status_code", status),
        )
        # A 404 that is named after its own path would be an unknown path, not a missing item.
        if status != 404:
            attributes += (("url.path", path or "/graphql"),)
        return span(
            trace,
            number,
            name,
            kind=SpanKind.SERVER,
            start_ms=start_ms,
            duration_ms=9,
            attributes=attributes,
            **fields,
        )

    def graphql(trace, path="pay", status=200, *, parent=0, error=False):
        field = (("graphql.field.path", path),)
        return [
            server(trace, 3, "POST /graphql", status, parent=parent),
            inner(trace, 4, "middleware", parent=3),
            inner(
                trace,
                5,
                "mutation Pay",
                parent=4,
                attributes=_OPERATION,
                error=status != 200,
            ),
            inner(trace, 6, "resolve", parent=5, attributes=field, error=error),
        ]

    def item(trace, status, *, error=False):
        return server(trace, 1, f"GET /items/{trace}", status, error=error)

    statement = (("db.statement", "SELECT id FROM job"), ("db.system", "postgresql"))
    return [
        of_service(
            "outcome-shop",
            *graphql(PAID),
            *graphql(FAILED, error=True),
            *graphql(HANDLED, "pay.receipt", error=True),
            *graphql(PROXIED, parent=2, error=True),
            *graphql(INVALID, status=400),
            *(
                each
                for each in graphql(ABORTED, error=True)
                if each.name != "middleware"
            ),
            item(FOUND, 200),
            item(MISSING, 404),
            item(MARKED_MISSING, 404, error=True),
            item(CRASHED, 500, error=True),
        ),
        of_service(
            "outcome-gateway",
            *graphql(NESTED),
            inner(
                NESTED, 7, "mutation Log", parent=6, attributes=_OPERATION, error=True
            ),
        ),
        of_service(
            "outcome-proxy",
            server(PROXIED, 1, "POST", 200),
            span(PROXIED, 2, "POST", parent=1, kind=SpanKind.CLIENT, start_ms=start_ms),
        ),
        of_service(
            "outcome-poller",
            inner(POLL, 1, "SELECT", kind=SpanKind.CLIENT, attributes=statement),
        ),
    ]
