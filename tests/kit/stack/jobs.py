"""Recordings of jobs and their messages."""

from kit.stack.reasons import call
from kit.stack.recording import Recording
from zerostate.stack.otlp import Link, SpanKind


class Jobs(Recording):
    """A web service that sends messages, and the service that consumes them."""

    def __init__(self, *, is_linked=False, weight=1):
        super().__init__()
        self._is_linked, self._weight = is_linked, weight

    def send(
        self, at_s, queue="carts", time_s=0.02, error=None, *, result_s=0, facts=()
    ):
        top = self.add(
            f"web POST /{queue}", at_s, time_s, weight=self._weight, error=error
        )
        if result_s:
            query = {"db.system": "redis", "db.statement": "GET result"}
            call(self, top, "web GET", result_s, delay_s=0.005, facts=query)
        facts = {
            "messaging.system": "x",
            "messaging.destination.name": queue,
            **dict(facts),
        }
        fields = {"kind": SpanKind.PRODUCER, "facts": facts, "error": error}
        return self.add("web send", at_s + 0.001, 0.002, parent=top, **fields)

    def run(self, message, at_s, time_s=0.05, name="job", instance="a", **fields):
        fields["resource"] = {"service.instance.id": instance}
        if self._is_linked:
            link = Link(trace_id=message.trace_id, span_id=message.span_id)
            fields["links"] = [link]
        else:
            fields["parent"] = message
        return self.add(
            f"worker {name}", at_s, time_s, kind=SpanKind.CONSUMER, **fields
        )
