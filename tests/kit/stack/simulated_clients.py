"""Clients of a gateway with retries and a fallback, and what they and each service saw."""

from collections import Counter, defaultdict
from typing import NamedTuple

from kit.stack.recording import Recording
from kit.stack.spans import T0_NS
from zerostate.stack.otlp import Event, SpanKind

ROUTES = {
    "GET /orders": "orders",
    "GET /history": "orders",
    "GET /home": "orders",
    "GET /stock": "stock",
}
"""The backend of each route of the gateway."""

_SHARES = 5, 0.4, 3, 4
_WITH_FALLBACK = "GET /home"
_TIMEOUT_S = 2


class Fault(NamedTuple):
    """`kind` is ``down``, ``errors`` or ``frozen``, and `share` the chance of each attempt."""

    kind: str
    start_s: float
    end_s: float
    share: float = 1


class Seen(NamedTuple):
    """A request of a client. It is affected if any attempt failed."""

    at_s: float
    route: str
    trace_id: str
    is_affected: bool
    has_failed: bool


class Simulation:
    """Traffic during faults, which are given by backend.

    Attributes:
        seen: The log of the clients.
        served: The exported requests, by service and by whether they failed.
        traces: The ids of their traces, likewise.
    """

    def __init__(
        self,
        random,
        faults,
        *,
        end_s=600,
        attempts=3,
        has_proxy=False,
        sends_context=False,
        lost_calls=0,
        lost_entries=0,
    ):
        """`lost_calls` and `lost_entries` are shares of the gateway's spans in affected traces."""
        self.spans = Recording()
        self.seen = []
        self.served = Counter()
        self.traces = defaultdict(set)
        self._random = random
        self._faults = faults
        self._attempts = attempts
        self._has_proxy = has_proxy
        self._sends_context = sends_context
        self._lost_calls = lost_calls
        self._lost_entries = lost_entries
        at_s = 0
        while (at_s := at_s + random.expovariate(1.5)) < end_s:
            [route] = random.choices(list(ROUTES), _SHARES)
            self._request(at_s, route)

    def _plan(self, at_s, backend):
        """Return the start, the duration and the kind of fault of each attempt."""
        fault = self._faults.get(backend)
        attempts = []
        for _ in range(self._attempts):
            is_active = fault and fault.start_s <= at_s < fault.end_s
            kind = (
                fault.kind if is_active and self._random.random() < fault.share else ""
            )
            time_s = (
                _TIMEOUT_S if kind == "frozen" else self._random.uniform(0.02, 0.03)
            )
            attempts.append((at_s, time_s, kind))
            at_s += time_s + 0.001
            if not kind:
                break
        return attempts, at_s

    def _request(self, at_s, route):
        backend = ROUTES[route]
        attempts, end_s = self._plan(at_s + 0.002, backend)
        is_affected = bool(attempts[0][2])
        has_failed = bool(attempts[-1][2]) and route != _WITH_FALLBACK
        status = 503 if has_failed else 200
        times_s = at_s, end_s - at_s
        parent = None
        if self._sends_context:
            parent = self.spans.add("browser GET", *times_s, is_exported=False)
        if self._has_proxy:
            parent = self._serve("proxy GET", times_s, status, parent=parent)
            parent = self._call("proxy", "gateway", times_s, status, parent=parent)
        is_lost = is_affected and self._random.random() < self._lost_entries
        entry = self._serve(
            f"gateway {route}", times_s, status, parent=parent, is_exported=not is_lost
        )
        for number, attempt in enumerate(attempts):
            is_retried = number + 1 < len(attempts)
            is_lost = (
                not number and is_retried and self._random.random() < self._lost_calls
            )
            self._attempt(entry, backend, attempt, is_exported=not is_lost)
        self.seen.append(
            Seen(at_s, route, entry.trace_id.hex(), is_affected, has_failed)
        )

    def _attempt(self, entry, backend, attempt, **fields):
        at_s, time_s, kind = attempt
        status = {"": 200, "errors": 500}.get(kind)
        call = self._call(
            "gateway", backend, (at_s, time_s), status, parent=entry, **fields
        )
        name = f"{backend} GET /api/{backend}"
        if status:
            self._serve(name, (at_s + 0.001, time_s - 0.002), status, parent=call)
        elif kind == "frozen":
            thawed_s = max(self._faults[backend].end_s, at_s + time_s)
            self._serve(name, (thawed_s, 0.02), 200, parent=call)

    def _serve(self, name, times_s, status, *, is_exported=True, **fields):
        service = name.split()[0]
        self.served[service, status != 200] += is_exported
        if status == 500:
            fields["events"] = [_exception(times_s[0], f"{service.title()}Exception")]
        span = self.spans.add(
            name,
            *times_s,
            facts={"http.request.method": "GET", "http.response.status_code": status},
            error=None if status == 200 else "",
            is_exported=is_exported,
            **fields,
        )
        if is_exported:
            self.traces[service, status != 200].add(span.trace_id.hex())
        return span

    def _call(self, caller, callee, times_s, status, **fields):
        facts = {"http.request.method": "GET", "server.address": callee}
        if status:
            facts["http.response.status_code"] = status
        else:
            facts["error.type"] = "IOException"
            fields["events"] = [_exception(times_s[0], "IOException")]
        error = None if status == 200 else ""
        return self.spans.add(
            f"{caller} GET",
            *times_s,
            kind=SpanKind.CLIENT,
            facts=facts,
            error=error,
            **fields,
        )


def _exception(at_s, kind):
    attributes = ("exception.type", kind), ("exception.message", "no result")
    return Event(
        time_ns=T0_NS + round(at_s * 10**9), name="exception", attributes=attributes
    )
