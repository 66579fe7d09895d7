"""Recognition of the failures about which a service says nothing but their status."""

import re
from typing import Final

from zerostate.stack.error_groups.origin import TraceError
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.requests.roles import is_health_check, operation_name

_BARE_STATUS: Final = re.compile(r"(?:HTTP |gRPC status )?[0-9]*")


def unexplained_operation(error: TraceError, service: Service) -> str | None:
    """Return the operation of an error that arose in `service` without exception or message."""
    is_own = Service.of(error.row.origin.resource)[:2] == service[:2]
    # The status of a call is all that its caller can know.
    if not is_own or error.row.span.kind == SpanKind.CLIENT:
        return None
    if error.exception or not _BARE_STATUS.fullmatch(error.origin["message"]):
        return None
    operation = operation_name(error.origin["operation"])
    return None if is_health_check(operation) else operation
