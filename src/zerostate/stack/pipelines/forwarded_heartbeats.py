"""Processing of the spans in heartbeats that enter a logs pipeline.

A heartbeat's body is an encoded span, in which the processors of a logs pipeline find
neither keys nor values.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import final

from zerostate.stack.otlp.running_reports import HEARTBEAT_KEY, HeartbeatRequest
from zerostate.stack.pipelines.components import STORE, Component, NoSettings, Pipeline
from zerostate.stack.pipelines.processors.redaction import RedactionSettings
from zerostate.stack.pipelines.running_processors import RunningProcessors
from zerostate.stack.store import Accepted, LogWriter


def processing_heartbeats(
    writer: LogWriter, pipelines: Sequence[Pipeline], receiver: str
) -> LogWriter:
    """Wrap the logs pipelines of `receiver` so that heartbeats reveal no more than spans.

    The destination of a heartbeat need not be that of any one traces pipeline, so it passes
    through the processors of all of them, and then through those that remove data from logs.
    """
    own = [p for p in pipelines if any(each.id == receiver for each in p.receivers)]
    traces = [p for p in own if p.signal == "traces"] or [
        p for p in pipelines if p.signal == "traces"
    ]
    steps = [step for pipeline in traces for step in pipeline.processors]
    steps += (
        step
        for pipeline in own
        for step in pipeline.processors
        if pipeline.signal == "logs" and _removes_from_spans(step)
    )
    distinct = tuple({step.id: step for step in steps}.values())
    store = Component("zerostate", STORE, NoSettings())
    chain = Pipeline("heartbeats", (), distinct, (store,))
    return _HeartbeatWriter(writer, RunningProcessors([chain], None))


def _removes_from_spans(processor: Component) -> bool:
    settings = processor.settings
    try:
        getattr(settings, "check_signal", str)("traces")
    except ValueError:
        return False
    return isinstance(settings, RedactionSettings) or getattr(
        settings, "removes_data", False
    )


@final
class _HeartbeatWriter:
    def __init__(self, writer: LogWriter, processors: RunningProcessors) -> None:
        self._writer = writer
        self._processors = processors

    async def write_protobuf(self, body: bytes) -> Accepted:
        if HEARTBEAT_KEY.encode() not in body:
            return await self._writer.write_protobuf(body)
        request = await asyncio.to_thread(HeartbeatRequest, body)
        results = [b"".join(await self._processors.process(b)) for b in request.spans]
        body = await asyncio.to_thread(request.with_spans, results)
        accepted = await self._writer.write_protobuf(body)
        return replace(
            accepted,
            rejected_spans=accepted.rejected_spans + request.reports.malformed,
            rejected_because=accepted.rejected_because or request.reports.problem,
        )
