"""Live progress of a submitted task, from the open spans that its executor returns."""

from collections.abc import Iterable

from zerostate.execution.captured_output import LIVE_TAIL_BYTES
from zerostate.ids import PeerId
from zerostate.node.spans import RunningSpan
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.semconv.task_phases import EXECUTOR_PHASES, PHASES, phase_span


def remote_progress(
    executor: PeerId, running: Iterable[RunningSpan], elapsed_ns: int
) -> dict[str, object]:
    """Describe an assigned task. Without spans, the phase is that of the requester."""
    by_name = {
        span.name: span
        for span in running
        if span.peer_id == executor and span.name in EXECUTOR_PHASES
    }
    name = phase_span(by_name)
    stderr = None if name is None else by_name[name].attributes.get(attr.STDERR)
    phase = PHASES[name or spans.TASK_RESULT.name]
    if name is not None and by_name[name].attributes.get(attr.WORKER_STARVED):
        phase += " slowly (busy CPU, low priority: see worker_nice)"
    return {
        "executor": executor,
        "phase": phase,
        "elapsed_ns": elapsed_ns,
        "stderr": stderr[-LIVE_TAIL_BYTES:] if isinstance(stderr, str) else None,
    }
