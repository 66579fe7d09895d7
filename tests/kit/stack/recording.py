"""Spans and other telemetry that a test places one by one. Times are seconds from `T0_NS`."""

from collections import defaultdict

from kit.stack.incidents import body_of, by_start
from kit.stack.logs import log_request, text_record
from kit.stack.metrics import T0_S, metric_request, point
from kit.stack.spans import T0_NS, batch, of_service, span_id, trace_id
from zerostate.stack.otlp import Span, SpanKind, Status, StatusCode

MYSQL = {"db.system": "mysql", "db.statement": "UPDATE stock SET n = 1"}
JOBS = {"messaging.system": "rq", "messaging.destination.name": "jobs"}

_TRACE_STATES = {1: "", 2: "ot=th:8", 4: "ot=th:c", 8: "ot=th:e"}
_TRACE_STATES[2**56] = "ot=th:ffffffffffffff"
_ERROR = 17
_UNSET = Status()
_FAILED = int(StatusCode.ERROR)


class Recording:
    """The spans of a scenario. `resource` has the attributes that all services share."""

    def __init__(self, resource=(), scope="tests"):
        self._resource, self._scope = dict(resource), scope
        self._groups = defaultdict(list)
        self._count = 0

    def add(
        self,
        name,
        at_s,
        time_s=0.01,
        *,
        parent=None,
        kind=SpanKind.SERVER,
        facts=(),
        error=None,
        resource=(),
        events=(),
        links=(),
        weight=1,
        trace_state=None,
        is_ok=False,
        is_exported=True,
        trace=None,
    ):
        """Record a span. `name` is the service and the operation, and `error` a message."""
        service, operation = name.split(" ", 1)
        self._count += 1
        # Multiplied, so that the ids are spread over the buckets of a sample.
        new_trace_id = trace_id(trace or self._count * 40_503)
        success = Status(code=StatusCode.OK) if is_ok else _UNSET
        inherited = parent.trace_state if parent else _TRACE_STATES[weight]
        new = Span(
            trace_id=parent.trace_id if parent else new_trace_id,
            span_id=span_id(self._count),
            parent_span_id=parent.span_id if parent else b"",
            trace_state=trace_state or inherited,
            name=operation,
            kind=int(kind),
            start_ns=T0_NS + round(at_s * 10**9),
            end_ns=T0_NS + round((at_s + time_s) * 10**9),
            attributes=tuple(dict(facts).items()),
            events=tuple(events),
            links=tuple(links),
            status=success if error is None else Status(code=_FAILED, message=error),
        )
        if is_exported:
            origin = service, tuple((self._resource | dict(resource)).items())
            self._groups[origin].append(new)
        return new

    def serve(self, name, times_s, time_s=0.01, **fields):
        """Record a request without calls at each of the times."""
        for at_s in times_s:
            self.add(name, at_s, time_s, **fields)
        return self

    def query(self, name, at_s, time_s=0.01, *, facts=MYSQL, error=None, **fields):
        """Record a request that consists of one call, and fails with it."""
        top = self.add(name, at_s, time_s + 0.002, error=error, **fields)
        return self.add(
            f"{name.split()[0]} call",
            at_s + 0.001,
            time_s,
            parent=top,
            kind=SpanKind.CLIENT,
            facts=facts,
            error=error,
            resource=fields.get("resource", ()),
        )

    def batch(self, first_s=-(10**8), end_s=10**8):
        """Return the spans that end in a period."""
        ends_ns = range(T0_NS + first_s * 10**9, T0_NS + end_s * 10**9)
        groups = (
            (origin, [each for each in spans if each.end_ns in ends_ns])
            for origin, spans in self._groups.items()
        )
        return batch(
            *(
                of_service(service, *spans, resource=resource, scope=self._scope)
                for (service, resource), spans in groups
                if spans
            )
        )

    def incidents(self, now_s, **signals):
        """Return the incidents of the spans that have ended by `now_s`, by start."""
        return by_start(body_of(self.batch(end_s=now_s), now_s=now_s, **signals))


def http(status):
    """Return the attributes of either side of an HTTP call."""
    return {
        "http.request.method": "GET",
        "url.full": "http://backend/item",
        "http.response.status_code": status,
    }


def records(text, times_s, service="web", severity=_ERROR):
    """Return an export request with a log record at each time, which fills `text`."""
    return log_request(
        *(
            text_record(text.format(at), T0_NS + at * 10**9, severity_number=severity)
            for at in times_s
        ),
        service=service,
    )


def gauge(times_s, service="web"):
    """Return an export request with a data point at each time."""
    points = [point(None, T0_NS // 10**9 - T0_S + at, 1) for at in times_s]
    return metric_request("gauge", points, resource={"service.name": service})
