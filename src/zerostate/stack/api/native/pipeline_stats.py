"""What became of spans, for the page and for scripts."""

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from zerostate.stack.api.responses import answer
from zerostate.stack.collector import Ledger
from zerostate.stack.pipelines import PipelineAccount, Pipelines
from zerostate.stack.store import Store


def flow_routes(ledger: Ledger, pipelines: Pipelines, store: Store) -> list[Route]:
    """Return ``GET /api/zs/ledger`` and ``GET /api/zs/dropped-spans``."""

    async def books(_request: Request) -> Response:
        exporters = {
            name: {
                "sentSpans": one.sent,
                "queuedSpans": one.queued,
                "droppedSpans": dict(one.dropped),
            }
            for name, one in pipelines.exporters.items()
        }
        others = {
            "pipelines": {one.id: _counts(one) for one in pipelines.accounts},
            "exporters": exporters,
            "store": store.counters.to_json(),
        }
        return answer(ledger.to_json() | others)

    async def dropped_spans(_request: Request) -> Response:
        spans = [
            {
                "traceId": one.trace_id.hex(),
                "spanId": one.span_id.hex(),
                "name": one.name,
                "service": one.service,
                "component": one.component,
                "reason": one.reason,
                "timeNs": one.time_ns,
            }
            for one in pipelines.dropped_spans.latest()
        ]
        return answer({"spans": spans})

    return [
        Route("/api/zs/ledger", books),
        Route("/api/zs/dropped-spans", dropped_spans),
    ]


def _counts(pipeline: PipelineAccount) -> dict[str, object]:
    return {
        "receivedSpans": pipeline.received,
        "passedSpans": pipeline.passed,
        "queuedSpans": pipeline.queued,
        "sampledOutSpans": dict(pipeline.sampled_out),
        "droppedSpans": dict(pipeline.dropped),
    }
