"""Random traces with every combination of services, span kinds and peers."""

from dataclasses import replace

from kit.stack.spans import of_service, span
from zerostate.stack.otlp import SpanKind

_ATTRIBUTES = (
    (),
    (("db.system", "redis"),),
    (("server.address", "a"), ("server.port", 1)),
    (("peer.service", "b"),),
    (("messaging.destination.name", "topic"),),
)


def call_trees(draw, traces):
    """Return one resource per span, shuffled by the `random.Random` instance `draw`."""
    groups = []
    for trace in range(1, traces + 1):
        for number in range(1, 9):
            item = span(
                trace,
                number,
                parent=draw.randrange(max(0, number - 3), number),
                kind=draw.choice([*SpanKind, SpanKind.CLIENT, SpanKind.CLIENT]),
                attributes=draw.choice(_ATTRIBUTES),
                start_ms=draw.randrange(120_000),
                duration_ms=draw.randrange(1, 99),
                error=draw.random() < 0.2,
            )
            item = replace(item, trace_state=draw.choice(["", "", "ot=th:8"]))
            namespace = ("service.namespace", draw.choice("xxxxy"))
            groups.append(of_service(draw.choice("aaab"), item, resource=(namespace,)))
    draw.shuffle(groups)
    return groups
