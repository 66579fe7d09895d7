"""The invariants of incidents, holds, transitions and notifications, on generated traffic.

Hypothesis draws a seed, from which the scenario follows. A smaller seed is not a simpler
scenario, so nothing is shrunk, and a failure prints the scenario instead.
"""

import asyncio
import math
import random
from collections import Counter
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import (
    Phase,
    assume,
    currently_in_test_context,
    example,
    given,
    note,
    settings,
)
from hypothesis import strategies as st

from kit.stack.incidents import briefs, causes, seconds, watched
from kit.stack.notifier import notifier
from kit.stack.scenario_variations import (
    VARIATIONS,
    shifted,
    varied,
    with_earlier_fault,
    with_fault_yesterday,
    with_open_minor_fault,
    with_simultaneous_fault,
    with_unrelated_fault,
    with_visit,
)
from kit.stack.scenarios import (
    DATABASE,
    DAY_S,
    DAYS,
    HOURS,
    MINUTES,
    PACES,
    SYSTEMS,
    draw_fault,
    draw_overlapping_faults,
    draw_scenario,
)
from kit.stack.spans import T0_NS

pytestmark = pytest.mark.timeout(1800)

_CHECK_S = 20
_ALWAYS = T0_NS - 10**15, T0_NS + 10**16


def _seeded(first=0):
    """Return a decorator that draws seeds, of which Hypothesis tries `first` first.

    An example evaluates up to 20,000 spans several times, so only one runs by default. Where
    a test specifies its seed, release 0.4.0 violates the invariant in that scenario, or in
    one of its variations.
    """
    limits = settings(
        max_examples=max(1, settings().max_examples // 25),
        phases=(Phase.explicit, Phase.reuse, Phase.generate),
    )
    return lambda test: limits(given(seed=st.integers(first, 2**32))(test))


def _system_of(name):
    """Return the system of a service, or of an address or a database that it calls."""
    [system] = {system for each, system in SYSTEMS.items() if each in name}
    return system


def _names(incident):
    return {
        *causes(incident),
        *(each["service"] for each in incident["operations"]),
        *(each["name"] for each in incident["path"]),
    }


def _reports(incidents, fault):
    """Return the incidents of a fault's system that name its resource and overlap it."""
    return [
        each
        for each in incidents
        if _system_of(causes(each)[0]) == SYSTEMS[fault.resource]
        and any(fault.resource in name for name in _names(each))
        and seconds(each["startTimeUnixNano"]) < fault.end_s
        and (seconds(each["endTimeUnixNano"]) or math.inf) > fault.start_s
    ]


async def _body(stack):
    """Return the response for all times, after a round that has raised no exception."""
    evaluator = stack.listing.evaluator
    assert await evaluator.catch_up(math.inf), evaluator.health.problem
    assert not getattr(evaluator.results, "problems", ())
    return await stack.listing.incidents(_ALWAYS)


@lru_cache(maxsize=64)
def _imported(scenario, now_s=None):
    """Return the response for the spans that have ended by `now_s`, by default the horizon."""
    if currently_in_test_context():
        note(repr(scenario))
    now_s = round(now_s or scenario.length_s)

    async def run():
        async with watched(scenario.recording(now_s).batch(end_s=now_s)) as stack:
            stack.clock.now_s = now_s
            return await _body(stack)

    return asyncio.run(run())


def _check_times(scenario):
    """Return pairs of consecutive checks during the faults and after them."""
    first, length_s = scenario.faults[0], scenario.length_s
    unit_s = max(45, 40 * scenario.interval_s(first.resource))
    times_s = [first.start_s + ratio * unit_s for ratio in (-0.2, 0.2, 0.5, 1, 1.5, 3)]
    starts_s = (round(each / _CHECK_S) * _CHECK_S for each in (*times_s, length_s))
    pairs_s = {each - before_s for each in starts_s for before_s in (_CHECK_S, 0)}
    return sorted(each for each in pairs_s if each <= length_s)


def _live(scenario, inspect=None, *, restarts=None):
    """Store spans as they end, await `inspect` after each check, and return the alerts.

    `restarts` is a random generator that restarts the stack before some of the checks.
    """
    note(repr(scenario))
    spans = scenario.recording()

    async def run(directory):
        async with notifier(directory) as stack:
            for now_s in _check_times(scenario):
                new = spans.batch(stack.clock.now_s, now_s)
                if new.resource_spans:
                    await stack.store.write(new)
                stack.clock.now_s = now_s
                if restarts and restarts.random() < 0.3:
                    stack.restart()
                body = await _body(stack)
                await stack.tick(0)
                if inspect:
                    await inspect(stack, body)
            return _incident_alerts(stack)

    with TemporaryDirectory() as directory:
        return asyncio.run(run(Path(directory)))


def _incident_alerts(stack):
    return [
        each
        for each in stack.alerts()
        if each["labels"]["alertname"] == "ZeroStateIncident"
        and not each["labels"]["id"].startswith("no-data")
    ]


@_seeded()
def test_open_change_belongs_to_an_incident_or_has_a_hold(seed):
    async def inspect(stack, body):
        results = stack.listing.evaluator.results
        unclosed = {each.key: each.track for each in results.changes if each.is_open}
        lost = [unclosed[key] for key in unclosed.keys() - set(results.accounted)]
        assert not lost, f"unaccounted at {stack.clock.now_s} s"
        assert not unclosed or body["incidents"] or body["holds"]

    _live(draw_overlapping_faults(random.Random(seed)), inspect)


def _assert_holds_lapse(body, now_s):
    listed = {each["id"] for each in body["incidents"]}
    for hold in body["holds"]:
        assert hold["incident"] in {None, *listed}, hold
        assert not hold["active"] or seconds(hold["untilUnixNano"]) >= now_s, hold


@_seeded()
@example(seed=507)
def test_hold_is_not_active_after_it_lapses(seed):
    async def inspect(stack, body):
        _assert_holds_lapse(body, stack.clock.now_s)

    _live(draw_overlapping_faults(random.Random(seed)), inspect)


@_seeded()
@example(seed=575_028)
@example(seed=2_740_515_002)
def test_outage_that_outlasts_its_hold_is_an_incident(seed):
    rng = random.Random(seed)
    scenario = draw_scenario(rng, DAYS, ["blog", "billing"])
    [drawn] = scenario.faults
    pause = drawn._replace(
        kind="stopped" if drawn.resource == "billing" else "dead", size=1
    )
    outage = pause._replace(end_s=math.inf)
    # Pauses on the previous days suggest a schedule, and a new operation a rename.
    days = range(1, int(pause.start_s // DAY_S) + 1)
    scenario = replace(scenario, faults=(outage,))
    if pause.kind == "stopped" and rng.random() < 0.5:
        scenario = with_visit(rng, scenario)
    else:
        scenario = scenario.plus(*(shifted(pause, -each * DAY_S) for each in days))
    early_s = round(pause.start_s + 0.8 * pause.length_s)
    # Detection advances with the telemetry, so the other services need further requests.
    lag_s = 5 * scenario.interval_s("portal")

    body = _imported(scenario, early_s)
    if not any(e["active"] and e["service"] == outage.resource for e in body["holds"]):
        # The alarm for a quiet service, and with it the hold, may come only later.
        _assert_holds_lapse(body, early_s)
        early_s = pause.end_s + pause.length_s + lag_s
        body = _imported(scenario, early_s)

    _assert_holds_lapse(body, round(early_s))
    lapses_s = [
        seconds(each["untilUnixNano"])
        for each in body["holds"]
        if each["active"] and each["service"] == outage.resource
    ]
    last_s = max(lapses_s, default=pause.end_s + pause.length_s)
    assert last_s <= outage.start_s + 7 * DAY_S, body["holds"]
    # During a pause of all other requests, the status is rightly `no_data`.
    late_s = scenario.next_arrival_s("portal", last_s + lag_s) + 2
    later = _imported(scenario, late_s)
    _assert_holds_lapse(later, round(late_s))
    statuses = {each["status"] for each in _reports(later["incidents"], outage)}
    assert "ongoing" in statuses, (body["holds"], later["holds"])


def test_outage_during_a_lasting_slowdown_of_many_seconds_is_an_incident():
    _, scenario = varied(15163, with_open_minor_fault)

    incidents = _imported(scenario)["incidents"]

    assert sorted(each["effect"] for each in incidents) == ["silent", "slow"]


@pytest.mark.parametrize("variation", VARIATIONS, ids=lambda each: each.__name__)
@_seeded(3)
@example(seed=27)
def test_reported_fault_is_still_reported(variation, seed):
    scenario, variant = varied(seed, variation)
    [fault] = scenario.faults
    assume(_reports(_imported(scenario)["incidents"], fault))

    incidents = _imported(variant)["incidents"]

    reports = _reports(incidents, variant.faults[0])
    assert reports, f"not reported: {briefs(incidents)}"
    if variation is with_open_minor_fault and fault.kind != "slow":
        # The slowdown overlaps the outage in any case, but does not report it.
        assert any(
            each["effect"] != "slow" or each["failedRequests"] for each in reports
        ), f"only the minor fault is reported: {briefs(incidents)}"


@pytest.mark.parametrize(
    ("variation", "seed"),
    [(with_fault_yesterday, 194_247), (with_open_minor_fault, 11_930)],
    ids=["daily_slowdown", "death_early_in_a_slowdown"],
)
def test_fault_has_its_own_incident_beside_an_earlier_one(variation, seed):
    _, variant = varied(seed, variation)

    incidents = _imported(variant)["incidents"]

    assert len(incidents) == 2, briefs(incidents)


@pytest.mark.parametrize(
    ("variation", "seed"),
    [(with_earlier_fault, 269_964), (with_simultaneous_fault, 719)],
    ids=["slowdown_in_the_first_baseline", "few_requests_of_the_other_services"],
)
def test_fault_is_reported_despite_another(variation, seed):
    _, variant = varied(seed, variation)

    incidents = _imported(variant)["incidents"]

    assert _reports(incidents, variant.faults[0]), briefs(incidents)


def _events_during(scenario):
    """Return the firing notifications of the first fault's system, from its start on."""
    fault, earlier = scenario.faults[0], []

    async def inspect(stack, _body):
        if stack.clock.now_s <= fault.start_s:
            earlier[:] = _incident_alerts(stack)

    return [
        each["annotations"]["event"]
        for each in _live(scenario, inspect)[len(earlier) :]
        if each["status"] == "firing"
        and _system_of(each["labels"]["cause"]) == SYSTEMS[fault.resource]
    ]


@_seeded()
def test_notified_outage_is_still_notified_during_a_minor_incident(seed):
    rng = random.Random(seed)
    kind = rng.choice(["dead", "failing"])
    drawn = draw_scenario(rng, MINUTES[2:] + HOURS, ["shop", "orders", "blog"], kind)
    outage = drawn.faults[0]._replace(end_s=math.inf, size=1)
    minor = with_open_minor_fault(rng, drawn).faults[1]
    scenario = replace(drawn, faults=(outage,))
    assume(_events_during(scenario))

    assert _events_during(scenario.plus(minor)), "not notified"


@_seeded(27)
@example(seed=14_232)
def test_faults_of_unconnected_services_do_not_share_an_incident(seed):
    rng = random.Random(seed)
    scenario = rng.choice([with_unrelated_fault, with_simultaneous_fault])(
        rng, draw_scenario(rng)
    )
    first, second = scenario.faults
    if rng.random() < 0.5:
        scenario = replace(scenario, faults=(first._replace(end_s=math.inf), second))
    # The start of a silence is only known to within a few of the usual gaps.
    gap_s = max(30, *(5 * scenario.interval_s(e.resource) for e in scenario.faults))
    is_together = abs(first.start_s - second.start_s) <= gap_s
    may_share = first.is_silence and second.is_silence and is_together

    for each in _imported(scenario)["incidents"]:
        systems = set(map(_system_of, _names(each)))
        assert len(systems) == 1 or (may_share and each["effect"] == "silent"), (
            f"shared by {sorted(systems)}: {each['summary']}"
        )
        # An incident may also absorb a fault without naming it, and then lasts too long.
        if systems == {SYSTEMS[second.resource]} and each["status"] == "ongoing":
            recovery_s = 120 + second.length_s
            assert second.end_s + recovery_s > scenario.length_s, (
                f"outlasts its fault: {each['summary']}"
            )


@_seeded(11)
@example(seed=198_415)
@example(seed=179_426)
def test_change_that_outlasts_its_supposed_cause_has_an_ongoing_incident(seed):
    rng = random.Random(seed)
    drawn = draw_scenario(rng, PACES[1:], ["shop", "orders"])
    lasting = drawn.faults[0]._replace(end_s=math.inf)
    scenario = replace(drawn, faults=(lasting,))
    callees = [DATABASE, "orders"] if lasting.resource == "shop" else [DATABASE]
    resource = rng.choice([*callees, "blog"])
    start_s = lasting.start_s - rng.choice([0, 5])
    cause = draw_fault(rng, scenario, resource, start_s)
    cause = cause._replace(end_s=min(cause.end_s, (start_s + scenario.length_s) // 2))

    def has_incident(incidents):
        return any(
            each["status"] == "ongoing" and lasting.resource in causes(each)[0]
            for each in incidents
        )

    assume(has_incident(_imported(scenario)["incidents"]))

    incidents = _imported(scenario.plus(cause))["incidents"]

    assert has_incident(incidents), f"no separate incident: {briefs(incidents)}"


def _kinds(history):
    return [each["kind"] for each in history["transitions"]] if history else []


@_seeded(16)
@example(seed=510)
def test_listed_id_is_stable_unless_it_is_merged_or_withdrawn(seed):
    rng, ids = random.Random(seed), set()

    async def inspect(stack, body):
        listed = [each["id"] for each in body["incidents"]]
        assert len(listed) == len(set(listed))
        for key in sorted(ids.difference(listed)):
            incident = await stack.listing.incident(key)
            history = await stack.listing.transitions(key)
            if incident is None:
                assert _kinds(history)[-1:] == ["withdrawn"], f"lost id: {key}"
            elif _kinds(history)[-1:] != ["withdrawn"]:
                # The API follows a merged id, so only its record has the transition.
                record = stack.listing.evaluator.results.records[key]
                assert record.state == "merged", f"changed id: {key}"
                assert incident["id"] in listed
                survivor = await stack.listing.transitions(incident["id"])
                assert history == survivor
                assert key in survivor["aliases"]
        ids.update(listed)

    _live(draw_overlapping_faults(rng), inspect, restarts=rng)


_TRANSITIONS_OF_EVENTS = {
    "worsened": ("worsened", "escalated"),
    "closed": ("closed", "merged", "withdrawn"),
}


@_seeded()
@example(seed=3_958)
def test_notifications_correspond_to_stored_transitions_across_restarts(seed):
    rng, stored = random.Random(seed), {}

    async def inspect(stack, body):
        sent = Counter(
            (each["labels"]["id"], each["annotations"]["event"])
            for each in _incident_alerts(stack)
        )
        for (key, event), count in sent.items():
            kinds = _kinds(await stack.listing.transitions(key))
            matching = _TRANSITIONS_OF_EVENTS.get(event, (event,))
            assert count <= sum(map(kinds.count, matching)), (key, event, kinds)
        delayed = {each["incident"] for each in body["holds"] if each["active"]}
        for incident in body["incidents"]:
            history = await stack.listing.transitions(key := incident["id"])
            numbers = [each["sequence"] for each in history["transitions"]]
            assert numbers == sorted(set(numbers))
            current = {(e["sequence"], e["kind"]) for e in history["transitions"]}
            is_confirmed = key in stored
            assert current >= stored.get(key, set()), "a transition has disappeared"
            stored[key] = current
            if is_confirmed and incident["status"] == "ongoing" and key not in delayed:
                assert "opened" in _kinds(history)
                assert any(sent[e, "opened"] for e in (key, *history["aliases"]))

    # A silence that precedes a restart by over an hour is deliberately not notified.
    _live(draw_overlapping_faults(rng, MINUTES + HOURS[:1]), inspect, restarts=rng)
