"""Every figure in a summary is recomputed from the requests of a generated application."""

import re
from dataclasses import dataclass
from itertools import accumulate
from random import Random
from statistics import median

import pytest

from kit.stack.reasons import examine, thrown
from kit.stack.recording import Recording
from zerostate.stack.otlp import SpanKind

_FAULT_S = 400, 500
_TIME = r"([\d.,]+ (?:ms|s))"


@dataclass
class Request:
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
    def database_s(self):
        return sum(time_s for _, time_s in self.queries)

    @property
    def time_s(self):
        return self.own_s + self.database_s


def slow_table(request, factor):
    if request.route in "abc":
        request.queries[1] = request.queries[1][0], 2 * factor
    return request.route in "abc"


def slow_database(request, factor):
    request.queries = [(text, 0.3 * factor) for text, _ in request.queries]
    return True


def slow_release(request, factor):
    request.version, request.own_s = "new", factor
    return True


def repeated_query(request, _factor):
    request.queries += request.queries[:1] * 60
    return True


def slow_tenants(request, factor):
    request.own_s += factor if request.tenant in "pq" else 0
    return request.tenant in "pq"


def slow_hosts(request, factor):
    request.own_s += factor if request.host in "uv" else 0
    return request.host in "uv"


def failing_routes(request, _factor):
    request.error = "internal error" if request.route in "abc" else None
    return request.route in "abc"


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
        request = Request(
            at_s, route, tenant, host, random.uniform(0.02, 0.03), queries
        )
        if _FAULT_S[0] <= at_s < _FAULT_S[1]:
            request.is_affected = fault(request, random.uniform(0.7, 1.3))
        yield request


def _recording(requests):
    spans = Recording()
    for each in requests:
        at_s, resource = (
            each.at_s,
            {"host.name": each.host, "service.version": each.version},
        )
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
            facts = {"db.system": "postgresql", "db.statement": text}
            spans.add(
                "web SELECT",
                at_s,
                time_s,
                parent=top,
                kind=SpanKind.CLIENT,
                facts=facts,
                resource=resource,
            )
            at_s += time_s
    return spans


def _time(text):
    number, unit = text.replace(",", "").split()
    return pytest.approx(float(number) / (1_000 if unit == "ms" else 1), rel=0.01)


class Figures:
    """A method for each phrase with figures, which gets the groups of its pattern."""

    def __init__(self, requests):
        self.affected = [each for each in requests if each.is_affected]
        first_s, last_s = self.affected[0].at_s, self.affected[-1].at_s
        self.earlier = [each for each in requests if each.at_s < first_s]
        self.others = [
            e for e in requests if first_s < e.at_s < last_s and not e.is_affected
        ]
        self.phrases = {
            r" for (\d+) s\b": self.duration,
            r"(\d+) requests (failed|were slow)": self.count,
            rf"GET /(\w) (spent|waited) {_TIME} instead of {_TIME}(?: for (\d+) calls)?": self.times,
            r"GET /(\w) made (\d+) calls instead of (\d+)": self.calls,
            rf"table (\w+) \(at least (\d+) % of the {_TIME} that (\d+) slow": self.table,
            r"tenant = (\w) or (\w) \((\d+) of (\d+) slow requests, and (\d+) of (\d+) others": self.tenants,
            r"(\d+) of (\d+) failed requests": self.exceptions,
        }

    def _medians(self, route, measure):
        return [
            median(measure(e) for e in own if e.route == route)
            for own in (self.affected, self.earlier)
        ]

    def duration(self, length_s):
        end_s = max(each.at_s + each.time_s for each in self.affected)
        assert int(length_s) == pytest.approx(end_s - self.affected[0].at_s, abs=1)

    def count(self, count, outcome):
        assert int(count) == sum(
            bool(e.error) == (outcome == "failed") for e in self.affected
        )

    def times(self, route, verb, now, usual, calls):
        name = "own_s" if verb == "spent" else "database_s"
        assert self._medians(route, lambda e: getattr(e, name)) == [
            _time(now),
            _time(usual),
        ]
        if calls:
            assert int(calls) == self._medians(route, lambda e: len(e.queries))[0]

    def calls(self, route, *counts):
        assert list(map(int, counts)) == self._medians(route, lambda e: len(e.queries))

    def table(self, name, percent, total, count):
        total_s = sum(each.database_s for each in self.affected)
        table_s = sum(
            t for each in self.affected for text, t in each.queries if name in text
        )
        assert (int(percent), _time(total), int(count)) == (
            int(100 * table_s / total_s),
            total_s,
            len(self.affected),
        )

    def tenants(self, one, other, *counts):
        hits = [
            sum(e.tenant in (one, other) for e in own)
            for own in (self.affected, self.others)
        ]
        assert list(map(int, counts)) == [
            hits[0],
            len(self.affected),
            hits[1],
            len(self.others),
        ]

    def exceptions(self, hits, size):
        assert int(hits) == int(size) == len(self.affected)


@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(each, marks=pytest.mark.slow) for each in range(2, 9))]
)
@pytest.mark.parametrize(
    ("fault", "point"),
    [
        (slow_table, "the table ledger"),
        (slow_database, "postgresql was slow"),
        (slow_release, "web new was slow"),
        (repeated_query, "mostly SELECT id FROM users"),
        (slow_tenants, "tenant = p or q"),
        (slow_hosts, "hosts u and v"),
        (failing_routes, "KeyError: badge"),
    ],
)
def test_figures_of_a_summary_agree_with_the_spans(fault, point, seed):
    requests = list(_requests(fault, Random(seed)))

    summary = unchecked = examine(_recording(requests)).incident["summary"]

    assert point in summary
    for pattern, check in Figures(requests).phrases.items():
        for match in re.finditer(pattern, summary):
            check(*match.groups())
        unchecked = re.sub(pattern, "", unchecked)
    assert not re.search(r"\d", unchecked), summary
