"""Trace context propagation to child processes through environment variables.

Variable names are the upper-case header names, as in the OpenTelemetry specification
("Environment Variables as Context Propagation Carriers").
"""

import os
from collections.abc import Mapping
from typing import Final

from opentelemetry.context import Context

from zerostate.telemetry.propagation import (
    BAGGAGE,
    TRACEPARENT,
    TRACESTATE,
    TraceCarrier,
)

CONTEXT_VARIABLES: Final = {
    TRACEPARENT: "TRACEPARENT",
    TRACESTATE: "TRACESTATE",
    BAGGAGE: "BAGGAGE",
}


def child_environment(
    environ: Mapping[str, str] = os.environ, context: Context | None = None
) -> dict[str, str]:
    """Return a copy of `environ` that propagates `context` to a child process.

    Context variables inherited from this process's parent are replaced or removed, so the
    child never continues an unrelated span. `context` defaults to the current context.
    """
    names = set(CONTEXT_VARIABLES.values())
    child = {name: value for name, value in environ.items() if name not in names}
    for header, value in TraceCarrier.inject(context).headers().items():
        child[CONTEXT_VARIABLES[header]] = value
    return child


def carrier_from_environment(environ: Mapping[str, str] = os.environ) -> TraceCarrier:
    """Return the carrier in `environ`. Malformed values are dropped and counted."""
    headers = {
        header: value
        for header, name in CONTEXT_VARIABLES.items()
        if (value := environ.get(name))
    }
    return TraceCarrier.from_headers(headers)


def context_from_environment(environ: Mapping[str, str] = os.environ) -> Context:
    """Return the trace context inherited from the parent process.

    The result contains nothing else; attach it or pass it to the first span.
    """
    return carrier_from_environment(environ).extract()
