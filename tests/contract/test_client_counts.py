"""Every count equals what simulated clients saw, or is marked as an estimate, and links to their traces."""

import re
from collections import defaultdict
from contextlib import closing
from dataclasses import replace
from math import inf
from random import Random

import pytest
from starlette.applications import Starlette

from kit.stack.notifier import WEBHOOK, Notifier
from kit.stack.response_schemas import checked_client
from kit.stack.simulated_clients import ROUTES, Fault, Simulation
from kit.stack.spans import T0_NS, batch
from zerostate.stack.api.routes import query_routes
from zerostate.stack.api.tempo.routes import tempo_routes

_ROUND_S = 40
_END_S = 640
_RANGE = {"start": T0_NS, "end": T0_NS + _END_S * 10**9}
_HARM = re.compile(
    r"(About )?(\d+)(?: of (\d+))? requests? failed(?:, and (\d+) more)?"
)


def _fault(random, start_s):
    kind, share = random.choice(
        [("down", 1), ("frozen", 1), ("errors", 1), ("errors", 0.7)]
    )
    return Fault(kind, start_s, start_s + random.uniform(80, 130), share)


def _deliveries(random, spans):
    """Return the exports of each round, of which some are late and some repeated."""
    rounds = defaultdict(list)
    for group in spans.batch().resource_spans:
        [scope] = group.scope_spans
        due = defaultdict(list)
        for span in scope.spans:
            number = max(6, (span.end_ns - T0_NS) // 10**9 // _ROUND_S)
            for delay in random.choices([(0,), (1,), (0, 1)], (8, 1, 1))[0]:
                due[number + delay].append(span)
        for number, own in due.items():
            rounds[number].append(
                replace(group, scope_spans=(replace(scope, spans=tuple(own)),))
            )
    return [
        ((n + 1) * _ROUND_S, batch(*groups)) for n, groups in sorted(rounds.items())
    ]


def _truth(simulation, backend):
    """Return the affected requests of a backend, and the failed ones."""
    own = [e for e in simulation.seen if e.is_affected and ROUTES[e.route] == backend]
    return own, [each for each in own if each.has_failed]


def _check_incident(incident, simulation, *, has_all_calls=True):
    affected, failed = _truth(simulation, incident["causes"][0]["name"])
    counts = incident["affectedRequests"], incident["failedRequests"]
    about, stated, total, others = _HARM.match(incident["summary"]).groups(0)
    entries = [each for each in incident["operations"] if each["entry"]]
    assert (int(stated) + int(others), int(stated)) == counts
    assert (
        tuple(sum(e[key] for e in entries) for key in ("affected", "failed")) == counts
    )
    assert bool(about) == incident["estimated"]
    cited = re.findall(r"of (\d+) failed requests", str(incident["reasons"]))
    assert all(int(each) <= counts[1] for each in cited)
    assert counts[1] == pytest.approx(len(failed), rel=0.25 * bool(about))
    # An attempt that left no span at all cannot be known.
    if has_all_calls and not about:
        assert counts[0] == len(affected)
    if total:
        start_s, end_s = (
            (int(incident[f"{e}TimeUnixNano"]) - T0_NS) / 1e9 for e in ("start", "end")
        )
        start_s = min(start_s, affected[0].at_s)
        during = {each for each in simulation.seen if start_s <= each.at_s <= end_s}
        # The silence of a backend may outlast the last affected request, which ends the total.
        amid = [
            e for e in simulation.seen if failed[0].at_s <= e.at_s <= failed[-1].at_s
        ]
        assert len(amid) <= int(total) <= len(during.union(affected))


async def _found(client, rows, outcome):
    """Return the traces that the queries of some figures find."""
    found = set()
    for queries in (row["traces"] for row in rows if outcome in row["traces"]):
        assert outcome not in queries.get("inexact", {})
        times = {
            key: queries.get(f"{key}UnixSeconds", at_ns)
            for key, at_ns in _RANGE.items()
        }
        query = f"({queries[outcome]}) | count_over_time() by (trace:id)"
        response = await client.get(
            "/tempo/api/metrics/query", params=times | {"q": query}
        )
        assert response.is_success, response.text
        found |= {
            e["labels"][0]["value"]["stringValue"] for e in response.json()["series"]
        }
    return found


async def _check_incident_links(client, key, simulation, *, has_all_calls):
    incident = (await client.get(f"/api/zs/incidents/{key}?traces=true")).json()
    affected, failed = (
        {each.trace_id for each in own}
        for own in _truth(simulation, incident["causes"][0]["name"])
    )
    entries = [each for each in incident["operations"] if each["entry"]]
    assert await _found(client, entries, "failed") == failed
    found = await _found(client, entries, "all")
    assert len(found) == incident["affectedRequests"]
    assert found == affected if has_all_calls else found <= affected
    inner = [
        e
        for e in incident["operations"]
        if not e["entry"] and "inexact" not in e["traces"]
    ]
    assert await _found(client, inner, "all") <= affected


async def _check_edge_links(client, simulation):
    edges = (await client.get("/api/zs/service-graph", params=_RANGE)).json()["calls"]
    for backend in set(ROUTES.values()):
        own = [each for each in edges if each["server"] == backend]
        seen = [each for each in simulation.seen if ROUTES[each.route] == backend]
        assert await _found(client, own, "all") == {e.trace_id for e in seen}
        affected, failed = (
            {e.trace_id for e in each} for each in _truth(simulation, backend)
        )
        # The only failed call of an affected request may have been lost.
        assert failed <= await _found(client, own, "failed") <= affected


async def _check_views(client, simulation):
    async def get(name, **params):
        return (await client.get(f"/api/zs/{name}", params=_RANGE | params)).json()

    services = (await get("services", step="3m"))["services"]
    assert {row["service"] for row in services} == {
        name for name, _ in simulation.served
    }
    for row in services:
        name = row["service"]
        failed = simulation.served[name, True]
        for rows in (
            [row],
            row["points"],
            [await get("durations", service=name)],
            (await get("endpoints", service=name))["operations"],
        ):
            assert not any(each.get("estimated") for each in rows)
            assert sum(each["errors"] for each in rows) == failed
            assert (
                sum(each["calls"] for each in rows)
                == failed + simulation.served[name, False]
            )
            if rows is not row["points"]:
                traces = simulation.traces[name, True]
                assert await _found(client, rows, "failed") == traces
                assert (
                    await _found(client, rows, "all")
                    == traces | simulation.traces[name, False]
                )
    await _check_edge_links(client, simulation)


def _check_notification(alert, simulation, now_s):
    """An ongoing incident may lack only the requests whose spans are still due."""
    match = _HARM.search(str(alert["annotations"]))
    if match and not match[1]:
        _, failed = _truth(simulation, alert["labels"]["cause"])
        delivered = sum(each.at_s < now_s - _ROUND_S - 10 for each in failed)
        assert delivered <= int(match[2]) <= sum(each.at_s < now_s for each in failed)


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "number",
    [
        0,
        *(
            pytest.param(n, marks=[pytest.mark.slow, pytest.mark.rotated(n)])
            for n in range(1, 10)
        ),
    ],
)
@pytest.mark.parametrize("with_store", ["durable", "clickhouse"], indirect=True)
def test_counts_equal_those_of_the_clients(with_store, tmp_path_factory, seed, number):
    random = Random(f"{seed}/{number}")
    faults = {
        "orders": _fault(random, 300),
        "stock": _fault(random, random.uniform(340, 380)),
    }
    lost_calls = random.choice([0, 0.6, 1])
    simulation = Simulation(
        random,
        faults,
        attempts=random.choice([2, 3]),
        has_proxy=random.random() < 0.5,
        sends_context=random.random() < 0.3,
        lost_calls=lost_calls,
    )
    directory = tmp_path_factory.mktemp("alerts")
    (directory / "alerts.yaml").write_text(WEBHOOK)

    async def scenario(store):
        with closing(Notifier(store, directory, None)) as stack:
            stack.start()
            notified = set()
            for now_s, exports in _deliveries(random, simulation.spans):
                await store.write(exports)
                stack.clock.now_s = now_s
                await stack.analyses.scheduler.advance()
                await stack.tick(0)
                for alert in stack.alerts():
                    _check_notification(alert, simulation, now_s)
                    notified.add(alert["labels"].get("cause"))
                stack.messages.clear()
            assert notified >= faults.keys()
            assert await stack.analyses.evaluator.catch_up(inf)
            routes = query_routes(store.reader, stack.clock, analyses=stack.analyses)
            routes += tempo_routes(store.reader, stack.clock)
            client = checked_client(Starlette(routes=routes))
            await _check_views(client, simulation)
            incidents = (await client.get("/api/zs/incidents", params=_RANGE)).json()[
                "incidents"
            ]
            assert sorted(each["causes"][0]["name"] for each in incidents) == list(
                faults
            )
            for incident in incidents:
                _check_incident(incident, simulation, has_all_calls=not lost_calls)
                await _check_incident_links(
                    client, incident["id"], simulation, has_all_calls=not lost_calls
                )

    with_store(scenario)


@pytest.mark.parametrize("has_proxy", [False, True])
@pytest.mark.parametrize("kind", ["down", "errors"])
def test_count_is_an_estimate_only_if_entry_spans_are_lost(kind, has_proxy):
    faults = {"orders": Fault(kind, 300, 400)}
    simulation = Simulation(Random(1), faults, has_proxy=has_proxy, lost_entries=0.05)

    [incident] = simulation.spans.incidents(700)

    assert incident["estimated"] != has_proxy
    _check_incident(incident, simulation)
