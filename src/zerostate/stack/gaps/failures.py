"""Recognition of the failures about which a service says nothing but their status."""

from typing import Final

from zerostate.stack.error_groups.origin import TraceError
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.error_groups.fingerprint import message_key
from zerostate.trace_analysis.query_text import any_of
from zerostate.trace_analysis.requests.roles import is_health_check, operation_name
from zerostate.trace_analysis.senders.conditions import dropped, may_imply_failure

UNMARKED_FAILURES: Final = any_of([may_imply_failure(), dropped()])
"""The condition for the failures that rollups count as successes, and thus have no exemplar of."""


def unexplained_operation(error: TraceError, service: Service) -> str | None:
    """Return the operation of an error that arose in `service` without exception or message."""
    is_own = Service.of(error.row.origin.resource)[:2] == service[:2]
    # Without a message, the origin is described by its status or its error type.
    if not (is_own and error.lacks_message) or message_key(error.origin["message"]):
        return None
    operation = operation_name(error.origin["operation"])
    return None if is_health_check(operation) else operation
