"""What the failures of a service lack: a message, or a stack trace."""

from zerostate.stack.error_groups.messages import exception_fields
from zerostate.stack.error_groups.origin import TraceError
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.error_groups.fingerprint import message_key
from zerostate.trace_analysis.gaps.kinds import GapKind
from zerostate.trace_analysis.gaps.observation import Observations
from zerostate.trace_analysis.reading.roles import is_health_check, operation_name


def observe_error(seen: Observations, error: TraceError, service: Service) -> None:
    """Note what an error has, if it arose in `service`."""
    operation = operation_name(error.origin["operation"])
    is_own = Service.of(error.row.origin.resource)[:2] == service[:2]
    if not is_own or is_health_check(operation):
        return
    _, _, stack_trace = exception_fields(error.exception)
    if stack_trace or error.callers:
        seen.received.add(GapKind.STACK_TRACES)
    elif error.lacks_message:
        # Without a message, the origin is described by its status or its error type.
        if not message_key(error.origin["message"]):
            seen.unexplained.add(operation)
    elif error.row.span.kind == SpanKind.SERVER and not error.is_from_record:
        seen.expected.add(GapKind.STACK_TRACES)
