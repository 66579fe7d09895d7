"""Pattern 3 of the guide: a multi-phase operation.

Each phase is a child of the operation and has its own duration. (The guide's code nests
each phase under the previous one, because it passes that phase's context on.) The
second job fails in its second phase, so both that phase and the job are marked as
errors and the third phase never starts:

    service.complex_operation
      service.prepare
      service.execute
      service.finalize
    service.complex_operation ERROR=ValueError
      service.prepare
      service.execute ERROR=ValueError

Run this script to send both traces to a local stack.
"""  # noqa: INP001  # a standalone script

from zerostate import TelemetryConfig, init_tracer
from zerostate.telemetry.helper import TraceHelper, with_task_id
from zerostate.telemetry.span_attributes import record_success

tracing = TraceHelper("service")


def complex_operation(task_id: str, text: str) -> str:
    """Sum the numbers in `text`."""
    with tracing.start_span(
        "service.complex_operation", with_task_id(task_id)
    ) as operation:
        with tracing.start_span("service.prepare"):
            words = text.split()
        with tracing.start_span("service.execute", {"words": len(words)}):
            total = sum(int(word) for word in words)
        with tracing.start_span("service.finalize"):
            result = f"{total:,}"
        record_success(operation)
        return result


def main() -> list[str]:
    """Run one job that succeeds and one that fails."""
    results = [complex_operation("task-1", "1000 2000")]
    try:
        complex_operation("task-2", "1000 apples")
    except ValueError:
        results.append("no number")
    return results


if __name__ == "__main__":
    # OTEL_EXPORTER_OTLP_ENDPOINT selects a stack other than the local one.
    config = TelemetryConfig(service_name="service")
    with init_tracer(config):
        main()
