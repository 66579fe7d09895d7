"""Export of a program's log lines from the spans that an executor returns."""

from zerostate.execution.stderr_marks import MAX_LINES
from zerostate.node.spans import messages_pb2 as pb
from zerostate.node.spans.program_logs import export_program_logs
from zerostate.node.spans.tasks import Reporter
from zerostate.telemetry.log_export import logger_provider


def span(line_count):
    span = pb.Span(trace_id=b"t" * 16, span_id=b"s" * 8)
    span.events.add(name="approaching_timeout")
    for number in range(line_count):
        event = span.events.add(name="program.log", time_unix_nano=number)
        event.attributes.add(key="wasm.stderr").value.string_value = str(number)
    return span


def test_each_line_is_exported_once_up_to_the_limit(monkeypatch):
    bodies, reporter = [], Reporter()

    class Logger:
        def emit(self, *, body, **_fields):
            bodies.append(body)

    monkeypatch.setattr(logger_provider, "global_logger", lambda _name: Logger())

    for line_count in (2, 2, 3, MAX_LINES + 1, MAX_LINES + 2):
        export_program_logs("bob", reporter, [span(line_count)], lambda log: log())

    assert bodies == [str(number) for number in range(MAX_LINES)]
