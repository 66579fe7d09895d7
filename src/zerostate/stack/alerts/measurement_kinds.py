"""The choice of the measurement for each kind of expression."""

from zerostate.stack.alerts.log_expression import LogExpression
from zerostate.stack.alerts.log_measurement import LogMeasurement
from zerostate.stack.alerts.measurement import Measurement
from zerostate.stack.alerts.queue_expression import QueueExpression
from zerostate.stack.alerts.queue_measurement import QueueMeasurement, SharedFigures
from zerostate.stack.alerts.rules import Rule
from zerostate.stack.alerts.span_expression import SpanExpression
from zerostate.stack.alerts.span_measurement import SpanMeasurement
from zerostate.stack.server.availability import Availability
from zerostate.stack.store import LogReader, Reader


def measurement_of(
    rule: Rule,
    reader: Reader,
    figures: SharedFigures,
    known_from_ns: int,
    availability: Availability | None = None,
    *,
    logs: LogReader | None,
) -> Measurement:
    match rule.expression:
        case SpanExpression() as spans:
            return SpanMeasurement(rule, spans, reader, known_from_ns, availability)
        case QueueExpression() as queues:
            return QueueMeasurement(rule, queues, figures, known_from_ns, availability)
        case LogExpression() as records:
            return LogMeasurement(rule, records, logs, known_from_ns, availability)
    raise TypeError(f"no measurement for {type(rule.expression).__name__}")
