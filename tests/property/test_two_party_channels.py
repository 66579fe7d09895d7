"""Neither party loses funds under any failure; see `two_party_machine`."""

import sys

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.stateful import run_state_machine_as_test

from kit.payment.two_party_checks import Parties
from kit.payment.two_party_machine import TwoParties
from kit.payment.two_party_payments import PayingParties


def run(machine: type[Parties], examples: int, steps: int) -> int:
    before = machine.steps_run
    run_state_machine_as_test(
        machine,
        settings=settings(
            max_examples=examples,
            stateful_step_count=steps,
            deadline=None,
            suppress_health_check=list(HealthCheck),
        ),
    )
    return machine.steps_run - before


def test_funds_are_safe_under_random_faults() -> None:
    run(TwoParties, examples=12, steps=30)


def test_funds_are_safe_with_batched_payments() -> None:
    run(PayingParties, examples=10, steps=20)
    assert PayingParties.states_shared > 0


@pytest.mark.slow
@pytest.mark.timeout(3600)
def test_funds_are_safe_over_10000_steps() -> None:
    done = 0
    while done < 10_000:
        done += run(TwoParties, examples=40, steps=60)
        done += run(PayingParties, examples=10, steps=60)
    sys.stdout.write(f"{done} state machine steps\n")
