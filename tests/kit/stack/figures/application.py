"""Faults of an application with several routes, tenants, hosts and tables, and random traffic."""

from dataclasses import dataclass
from itertools import accumulate
from statistics import median

from kit.stack.figures.scenario import Scenario, have_failed, were_slow
from kit.stack.figures.statements import ForOperation, expect
from kit.stack.reasons import thrown
from kit.stack.recording import Recording
from zerostate.stack.otlp import SpanKind

_FAULT_S = 400, 500


@dataclass
class _Request:
    at_s: float
    route: str
    tenant: str
    host: str
    own_s: float
    queries: list[tuple[str, float]]
    version: str = "old"
    error: str | None = None
    is_affected: bool = False

    @property
    def calls(self):
        return len(self.queries)

    @property
    def database_s(self):
        return sum(time_s for _, time_s in self.queries)

    @property
    def time_s(self):
        return self.own_s + self.database_s


def _requests(fault, random):
    for at_s in accumulate(random.expovariate(1) for _ in range(640)):
        route, tenant, host = map(random.choice, ("abcdef", "pqrst", "uvwxy"))
        table = "ledger" if route in "abc" else "books"
        texts = (
            "SELECT id FROM users",
            f"SELECT {route} FROM {table} WHERE {route}",
            "SELECT id FROM tags",
        )
        queries = [(text, random.uniform(0.003, 0.005)) for text in texts]
        request = _Request(
            at_s, route, tenant, host, random.uniform(0.02, 0.03), queries
        )
        if _FAULT_S[0] <= at_s < _FAULT_S[1]:
            request.is_affected = fault(request, random.uniform(0.7, 1.3))
        yield request


def _recording(requests):
    spans = Recording()
    for each in requests:
        at_s = each.at_s
        resource = {"host.name": each.host, "service.version": each.version}
        top = spans.add(
            f"web GET /{each.route}",
            at_s,
            each.time_s,
            facts={"tenant": each.tenant},
            resource=resource,
            error=each.error,
            events=[thrown("KeyError", "badge")] if each.error else (),
        )
        for text, time_s in each.queries:
            spans.add(
                "web SELECT",
                at_s,
                time_s,
                parent=top,
                kind=SpanKind.CLIENT,
                facts={"db.system": "postgresql", "db.statement": text},
                resource=resource,
            )
            at_s += time_s
    return spans


class _Run:
    """The requests of a fault, which changes a request and returns whether it is affected."""

    def __init__(self, fault, random):
        requests = list(_requests(fault, random))
        self.spans = _recording(requests)
        self.affected = [each for each in requests if each.is_affected]
        first_s, last_s = self.affected[0].at_s, self.affected[-1].at_s
        self.earlier = [each for each in requests if each.at_s < first_s]
        self.others = [
            e for e in requests if first_s < e.at_s < last_s and not e.is_affected
        ]

    def lasted(self, subject, state="slow"):
        end_s = max(each.at_s + each.time_s for each in self.affected)
        length_s = end_s - self.affected[0].at_s
        return expect("lead", subject=subject, state=state, length_s=length_s)

    def slowdown(self, subject, *statements):
        summary = [self.lasted(subject), were_slow(len(self.affected)), *statements]
        return Scenario(self.spans, summary)

    def of_any_route(self, kind, now, usual, **fields):
        """Return a statement about medians. `now` and `usual` map fields to request attributes."""

        def of_route(route):
            medians = {
                field: median(getattr(e, name) for e in requests if e.route == route)
                for names, requests in ((now, self.affected), (usual, self.earlier))
                for field, name in names.items()
            }
            return expect(kind, operation=f"GET /{route}", **medians, **fields)

        routes = sorted({each.route for each in self.affected})
        return ForOperation(tuple(map(of_route, routes)))

    def own_work(self):
        now, usual = {"time_s": "own_s"}, {"usual_s": "own_s"}
        return self.of_any_route("slow_own_work", now, usual, has_usual=True)

    def queries(self):
        now = {"time_s": "database_s", "calls": "calls"}
        usual = {"usual_s": "database_s"}
        return self.of_any_route("slow_call", now, usual, has_usual=True)


def slow_table(random):
    def fault(request, factor):
        if request.route in "abc":
            request.queries[1] = request.queries[1][0], 2 * factor
        return request.route in "abc"

    run = _Run(fault, random)
    queries = [query for each in run.affected for query in each.queries]
    total_s = sum(time_s for _, time_s in queries)
    table_s = sum(time_s for text, time_s in queries if "ledger" in text)
    share = expect(
        "database_time",
        share=table_s / total_s,
        time_s=total_s,
        count=len(run.affected),
    )
    reason = expect("reason", claim=expect("table", tables="ledger"), proof=share)
    return run.slowdown("postgresql", run.queries(), reason)


def slow_database(random):
    def fault(request, factor):
        request.queries = [(text, 0.3 * factor) for text, _ in request.queries]
        return True

    run = _Run(fault, random)
    return run.slowdown("postgresql", run.queries())


def slow_release(random):
    def fault(request, factor):
        request.version, request.own_s = "new", factor
        return True

    run = _Run(fault, random)
    return run.slowdown("web new", run.own_work())


def repeated_query(random):
    def fault(request, _factor):
        request.queries += request.queries[:1] * 60
        return True

    run = _Run(fault, random)
    calls = run.of_any_route(
        "more_calls",
        {"calls": "calls"},
        {"usual": "calls"},
        step="SELECT id FROM users",
    )
    return run.slowdown("web", calls)


def slow_tenants(random):
    def fault(request, factor):
        request.own_s += factor if request.tenant in "pq" else 0
        return request.tenant in "pq"

    run = _Run(fault, random)
    counts = expect(
        "contrast",
        hits=sum(each.tenant in "pq" for each in run.affected),
        size=len(run.affected),
        other_hits=sum(each.tenant in "pq" for each in run.others),
        others=len(run.others),
    )
    reason = expect("reason", claim="tenant = p or q", proof=counts)
    return run.slowdown("web", run.own_work(), reason)


def slow_hosts(random):
    def fault(request, factor):
        request.own_s += factor if request.host in "uv" else 0
        return request.host in "uv"

    run = _Run(fault, random)
    return run.slowdown("web (hosts u and v)", run.own_work())


def failing_routes(random):
    def fault(request, _factor):
        request.error = "internal error" if request.route in "abc" else None
        return request.route in "abc"

    run = _Run(fault, random)
    count = len(run.affected)
    proof = expect("of_failed", hits=count, size=count, noun="requests")
    return Scenario(
        run.spans,
        [
            run.lasted("web", "failing"),
            have_failed(count),
            expect("reason", claim="KeyError: badge", proof=proof),
        ],
    )


SCENARIOS = (
    slow_table,
    slow_database,
    slow_release,
    repeated_query,
    slow_tenants,
    slow_hosts,
    failing_routes,
)
