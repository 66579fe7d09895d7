"""Changes to a scenario with one fault, none of which may hide that fault."""

import math
import random
from dataclasses import replace

from kit.stack.scenarios import (
    DATABASE,
    DAY_S,
    DAYS,
    PACES,
    Fault,
    draw_scenario,
    draw_unrelated_fault,
)


def shifted(fault, by_s):
    return fault._replace(start_s=fault.start_s + by_s, end_s=fault.end_s + by_s)


def longer(rng, scenario):
    [fault] = scenario.faults
    end_s = rng.choice([fault.end_s + fault.length_s, math.inf])
    return replace(scenario, faults=(fault._replace(end_s=end_s),))


def worse(rng, scenario):
    [fault] = scenario.faults
    if fault.kind == "slow":
        # The delayed requests must still end before the horizon.
        size = min(fault.size * rng.choice([5, 20]), scenario.length_s / 10)
        return replace(scenario, faults=(fault._replace(size=size),))
    return replace(scenario, faults=(fault._replace(size=1),))


def with_new_service(rng, scenario):
    # A service that starts just as another one stops may really be that one, renamed.
    start_s = rng.choice([0, 0.5, 0.9]) * scenario.faults[0].start_s
    return replace(scenario, wiki_start_s=round(start_s))


def with_visit(rng, scenario):
    fault = scenario.faults[0]
    is_running = fault.kind != "dead" and fault.resource != DATABASE
    service = fault.resource if is_running else rng.choice(["portal", "wiki"])
    at_s = fault.start_s + rng.uniform(0, 3) * scenario.interval_s(fault.resource)
    return replace(scenario, visits=((service, round(at_s)),))


def with_unrelated_fault(rng, scenario):
    [fault] = scenario.faults
    start_s = fault.start_s + rng.uniform(-1, 0.5) * fault.length_s
    return scenario.plus(draw_unrelated_fault(rng, scenario, start_s))


def with_simultaneous_fault(rng, scenario):
    return scenario.plus(
        draw_unrelated_fault(rng, scenario, scenario.faults[0].start_s)
    )


def with_earlier_fault(rng, scenario):
    [fault] = scenario.faults
    by_s = max(1.5 * fault.length_s, rng.uniform(0.1, 0.4) * fault.start_s)
    return scenario.plus(shifted(fault, -round(by_s)))


def with_fault_yesterday(_rng, scenario):
    return scenario.plus(shifted(scenario.faults[0], -DAY_S))


def with_open_minor_fault(_rng, scenario):
    [fault] = scenario.faults
    start_s = max(fault.start_s / 2, fault.start_s - 3 * fault.length_s)
    usual_s = scenario.blog_s if fault.resource == "blog" else 0.1
    kind, size = ("failing", 0.15) if fault.kind == "slow" else ("slow", 3 * usual_s)
    return scenario.plus(Fault(fault.resource, kind, round(start_s), math.inf, size))


VARIATIONS = (
    longer,
    worse,
    with_new_service,
    with_visit,
    with_unrelated_fault,
    with_simultaneous_fault,
    with_earlier_fault,
    with_fault_yesterday,
    with_open_minor_fault,
)


def varied(seed, variation):
    """Return a scenario and its variant. Variations share scenarios where they can."""
    rng = random.Random(seed)
    while True:
        scenario = draw_scenario(rng, PACES)
        if variation is not with_fault_yesterday or scenario.pace in DAYS:
            variant = variation(random.Random(f"variant {seed}"), scenario)
            if variant != scenario:
                return scenario, variant
