"""Instrumentation of the execution layer, with one method per ``execution.*`` span."""

from contextlib import AbstractContextManager
from typing import Final, Literal, final

from opentelemetry.trace import (
    NonRecordingSpan,
    Span,
    SpanContext,
    StatusCode,
    TracerProvider,
    get_current_span,
    set_span_in_context,
)

from zerostate.execution.captured_output import LIVE_TAIL_BYTES, tail_text
from zerostate.execution.order import LimitName, LimitWarning, TaskOrigin, Usage
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.telemetry.propagation import TraceCarrier
from zerostate.telemetry.spans import LayerTracer, error_type
from zerostate.units import NS_PER_MS

ExecutionSpan = Span
"""Alias of the OpenTelemetry span type, for modules that only pass spans through."""

CodeOrigin = Literal["compiled", "kept", "held"]
"""Source of a module's native code: just compiled, read from the node's cache
(``kept``), or still loaded in the worker (``held``).
"""

_NEAR_EVENTS: Final[dict[LimitName, str]] = {
    "memory": attr.EVENT_HIGH_MEMORY_USAGE,
    "wall": attr.EVENT_APPROACHING_TIMEOUT,
    "fuel": attr.EVENT_APPROACHING_FUEL_LIMIT,
    "output": attr.EVENT_APPROACHING_OUTPUT_LIMIT,
}

_NETWORK_PREFIXES: Final = tuple(
    {f"{spec.name.partition('.')[0]}." for spec in spans.REGISTERED if "." in spec.name}
)
"""Prefixes of the network's own span names, which a program's phase may not have."""


@final
class ExecutionTracer(LayerTracer):
    """Opens the ``execution.*`` spans on `provider`, by default the global one."""

    def __init__(self, provider: TracerProvider | None = None) -> None:
        super().__init__("execution", provider)

    def trace_task_execution(
        self,
        task_id: str,
        guild_id: str,
        *,
        input_bytes: int | None = None,
        origin: TaskOrigin | None = None,
    ) -> AbstractContextManager[Span]:
        """Trace one task, from waiting for a worker to signing the receipt.

        If this span is opened manually around
        `zerostate.execution.runner.TaskRunner.execute`, that call reuses it instead of
        opening another. `origin` is ignored unless the current span continues its trace.
        """
        attributes: dict[str, str | int] = {
            attr.TASK_ID: task_id,
            attr.GUILD_ID: guild_id,
        }
        if input_bytes is not None:
            attributes[attr.INPUT_SIZE] = input_bytes
        current = get_current_span().get_span_context()
        message = TraceCarrier(origin.traceparent if origin else "")
        if origin is None or message.trace_id != f"{current.trace_id:032x}":
            return self.span(spans.EXECUTION_TASK, attributes, adopts=True)
        root = SpanContext(
            current.trace_id,
            origin.root_span_id,
            is_remote=True,
            trace_flags=current.trace_flags,
            trace_state=current.trace_state,
        )
        return self.span(
            spans.EXECUTION_TASK,
            attributes,
            context=set_span_in_context(NonRecordingSpan(root)),
            links=message.link(
                {attr.LINK_AUTHOR: origin.requester, attr.LINK_TRUST: "member"}
            ),
        )

    def trace_manifest_validation(
        self, *, manifest_sha256: str
    ) -> AbstractContextManager[Span]:
        """Trace the validation of the manifest, the module and the input."""
        return self.span(
            spans.EXECUTION_MANIFEST_VALIDATE, {attr.MANIFEST_SHA256: manifest_sha256}
        )

    def trace_wasm_compile(
        self, *, module_sha256: str, size_bytes: int, engine_version: str
    ) -> AbstractContextManager[Span]:
        """Trace compiling or fetching native code and loading it into the worker.

        For an uncached module, the span includes the wait for a worker.
        """
        return self.span(
            spans.EXECUTION_COMPILE,
            {
                attr.MODULE_SHA256: module_sha256,
                attr.MODULE_SIZE: size_bytes,
                attr.ENGINE_VERSION: engine_version,
            },
        )

    def trace_wasm_instantiate(
        self, *, memory_limit_bytes: int
    ) -> AbstractContextManager[Span]:
        """Trace linking the module and transferring its input."""
        return self.span(
            spans.EXECUTION_INSTANTIATE, {attr.MEMORY_LIMIT: memory_limit_bytes}
        )

    def trace_wasm_execute(
        self, *, entry_point: str, fuel_limit: int
    ) -> AbstractContextManager[Span]:
        """Trace the call of the entry point, including the transfer of the output."""
        return self.span(
            spans.EXECUTION_EXECUTE,
            {attr.ENTRY_POINT: entry_point, attr.FUEL_LIMIT: fuel_limit},
        )

    def start_program_phase(self, name: str, parent: Span, at_ns: int) -> Span:
        """Start the span of a phase that the program reported. The caller ends it."""
        name = "".join(char if char.isprintable() else " " for char in name).strip()
        if not name or name.startswith(_NETWORK_PREFIXES):
            name = f"program {name}".rstrip()
        return self._tracer.start_span(
            spans.PROGRAM_PHASE.name.format(phase=name),
            set_span_in_context(parent),
            attributes={attr.PROGRAM_REPORTED: True},
            start_time=at_ns,
        )

    def fail_program_phase(self, span: Span, failure: Exception) -> None:
        """Set the error of a phase. The exception is recorded on ``execution.wasm.execute``."""
        span.set_attribute(attr.ERROR_TYPE, error_type(failure))
        span.set_status(StatusCode.ERROR, str(failure))

    def trace_resource_measurement(self) -> AbstractContextManager[Span]:
        return self.span(spans.EXECUTION_MEASURE, {})

    def trace_receipt_generation(self, *, outcome: str) -> AbstractContextManager[Span]:
        return self.span(spans.EXECUTION_RECEIPT, {attr.OUTCOME: outcome})

    def trace_rerun(self, task_id: str) -> AbstractContextManager[Span]:
        """Trace a re-execution; the caller must pass its outcome to `record_rerun`."""
        return self.span(spans.TASK_RERUN, {attr.TASK_ID: task_id})


def record_rerun(span: Span, verdict: str) -> None:
    span.set_attribute(attr.RERUN_VERDICT, verdict)


def record_manifest(span: Span, *, name: str, module_sha256: str) -> None:
    span.set_attributes({attr.MANIFEST_NAME: name, attr.MODULE_SHA256: module_sha256})


def record_code(span: Span, origin: CodeOrigin) -> None:
    span.set_attribute(attr.CODE_ORIGIN, origin)


def record_starved(span: Span) -> None:
    span.set_attribute(attr.WORKER_STARVED, True)


def record_busy_time(span: Span, busy_ns: int) -> None:
    """Record the time spent inside worker processes; the rest is queueing and IPC."""
    span.set_attribute(attr.WORKER_BUSY_NS, busy_ns)


def record_exit(span: Span, *, exit_code: int | None, trap: str) -> None:
    if exit_code is not None:
        span.set_attribute(attr.EXIT_CODE, exit_code)
    if trap:
        span.set_attribute(attr.TRAP_KIND, trap)


def record_near_limit(span: Span, near: LimitWarning) -> None:
    span.add_event(_NEAR_EVENTS[near.name], {attr.LIMIT_USED_RATIO: near.used_ratio})


def record_stderr(span: Span, stderr: bytes) -> None:
    if stderr:
        span.add_event(attr.EVENT_STDERR, {attr.STDERR: tail_text(stderr)})


def record_live_stderr(span: Span, stderr: bytes) -> None:
    """Set the attribute through which reports of the running span carry the tail."""
    span.set_attribute(attr.STDERR, tail_text(stderr, LIVE_TAIL_BYTES))


def current_traceparent() -> str:
    """Return the current span's ``traceparent``, or an empty string."""
    return TraceCarrier.inject().traceparent


def current_trace_id() -> str:
    """Return the current trace id, or all zeros outside a trace."""
    return TraceCarrier.inject().trace_id or "0" * 32


def record_usage(span: Span, usage: Usage) -> None:
    span.set_attributes(
        {
            attr.FUEL_USED: usage.fuel_used,
            attr.MEMORY_PEAK: usage.memory_peak_bytes,
            attr.CPU_TIME_NS: usage.cpu_time_ns,
            attr.WALL_TIME_NS: usage.wall_time_ns,
            attr.INPUT_SIZE: usage.input_bytes,
            attr.WRITTEN_SIZE: usage.output_bytes,
        }
    )


def record_outcome(
    span: Span,
    *,
    outcome: str,
    output_sha256: str,
    size: int,
    usage: Usage | None = None,
) -> None:
    if usage is not None:
        span.set_attribute(attr.MEMORY_USED, usage.memory_peak_bytes)
        span.set_attribute(attr.TASK_DURATION_MS, usage.wall_time_ns // NS_PER_MS)
    span.set_attributes(
        {
            attr.OUTCOME: outcome,
            attr.OUTPUT_SHA256: output_sha256,
            attr.OUTPUT_SIZE: size,
        }
    )


def record_receipt(span: Span, *, envelope: bytes, sha256: str) -> None:
    """Attach the signed receipt to the span, so that the trace can be verified."""
    span.set_attribute(attr.RECEIPT_SHA256, sha256)
    span.add_event(attr.EVENT_RECEIPT_ISSUED, {attr.RECEIPT_ENVELOPE: envelope})
