"""Sample traces for the web UI tests."""

import time
from collections.abc import Iterable
from dataclasses import replace
from typing import Final

import httpx

from kit.processes.stack import StackProcess
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from zerostate.stack.otlp import (
    Event,
    ResourceSpans,
    Span,
    SpanKind,
    Status,
    StatusCode,
)

TASK: Final = 0x7C1E5D0B9A8F4E3D2C1B0A9988776655
OTHER: Final = 0x3D4F60718293A4B5C6D7E8F901122334
HOSTILE: Final = 0x9B8A7C6D5E4F30211203F4E5D6C7B8A9
TASK_ID: Final = f"{TASK:032x}"
OTHER_ID: Final = f"{OTHER:032x}"
HOSTILE_ID: Final = f"{HOSTILE:032x}"

ROOT, WORK, STEP, MARKUP, ORPHAN = range(0xA1, 0xA6)
"""Span numbers of the task trace; `kit.stack.spans.span_id` converts them to IDs."""

LOST_PARENT: Final = 0x1A2B3C4D5E6F7A8B
MARKUP_NAME: Final = "<img src=x onerror=alert(1)>"
ODD_NAMES: Final = ("", "GET ", "two\nlines")
LONG_NAME: Final = "endless" * 700
RIGHT_TO_LEFT: Final = "שלום \u202eevil"


def send(stack: StackProcess, *spans: ResourceSpans, ago_min: int = 1) -> None:
    """Export `spans`, shifting `T0_NS` to `ago_min` minutes ago."""
    send_shifted(stack, spans, time.time_ns() - ago_min * 60_000 * MS_NS - T0_NS)


def send_shifted(
    stack: StackProcess, spans: Iterable[ResourceSpans], shift_ns: int
) -> None:
    """Export `spans`, adding `shift_ns` to their times."""
    moved = [
        replace(
            of,
            scope_spans=tuple(
                replace(scope, spans=tuple(_shifted(s, shift_ns) for s in scope.spans))
                for scope in of.scope_spans
            ),
        )
        for of in spans
    ]
    response = httpx.post(
        f"{stack.ready['otlp_http']}/v1/traces",
        content=batch(*moved).payload,
        headers={"Content-Type": "application/x-protobuf"},
    )
    assert response.status_code == httpx.codes.OK, response.text


def _shifted(span: Span, shift_ns: int) -> Span:
    return replace(
        span,
        start_ns=span.start_ns + shift_ns,
        end_ns=span.end_ns + shift_ns,
        events=tuple(replace(e, time_ns=e.time_ns + shift_ns) for e in span.events),
    )


def sample_traces() -> list[ResourceSpans]:
    """Return a failed remote task, a linked trace, and traces with malicious strings."""
    return [*_task(), *_hostile(), *_odd_names()]


def _task() -> list[ResourceSpans]:
    at_ns = T0_NS + 30 * MS_NS
    failure = (
        ("exception.type", "RuntimeError"),
        ("exception.message", "the fuel ran out"),
    )
    step = replace(
        span(
            TASK,
            STEP,
            "execution.wasm.execute",
            parent=WORK,
            start_ms=20,
            duration_ms=30,
            events=(
                Event(at_ns - 5 * MS_NS, "receipt.issued", (("hash", "0xabc"),)),
                Event(at_ns, "exception", failure),
            ),
        ),
        status=Status("out of fuel", int(StatusCode.ERROR)),
    )
    work = span(
        TASK,
        WORK,
        "execution.task",
        parent=ROOT,
        start_ms=10,
        duration_ms=50,
        kind=SpanKind.SERVER,
        attributes=(("fuel", 9_007_199_254_740_993), ("long", "x" * 4000)),
    )
    markup = (("<script>alert(2)</script>", "<b onmouseover=alert(3)>bold</b>"),)
    requester = (
        span(TASK, ROOT, "task.run", duration_ms=100, links=((OTHER, 1),)),
        span(
            TASK,
            MARKUP,
            MARKUP_NAME,
            parent=ROOT,
            start_ms=40,
            duration_ms=5,
            attributes=markup,
        ),
        span(TASK, ORPHAN, "orphan", parent=LOST_PARENT, duration_ms=9),
    )
    pid = (("process.pid", 4711),)
    other = span(OTHER, 1, "other.root", duration_ms=2)
    return [
        of_service("page-requester", *requester, resource=pid),
        of_service("page-executor", work, step, other, resource=pid),
    ]


def _hostile() -> list[ResourceSpans]:
    """Return names and values that break a UI that does not escape or truncate them."""
    value = (("big", "<i>" + "y" * 1_000_000), (LONG_NAME, RIGHT_TO_LEFT))
    return [
        of_service(
            MARKUP_NAME,
            span(HOSTILE, 1, LONG_NAME, duration_ms=40, attributes=value, error=True),
            span(HOSTILE, 2, "", parent=1, start_ms=5, duration_ms=5),
        ),
        of_service(
            RIGHT_TO_LEFT,
            span(HOSTILE, 3, RIGHT_TO_LEFT, parent=1, start_ms=10, duration_ms=20),
        ),
    ]


def _odd_names() -> list[ResourceSpans]:
    spans = [span(0xEE00 + n, 1, name) for n, name in enumerate(ODD_NAMES, 1)]
    return [of_service("page-odd", *spans)]
