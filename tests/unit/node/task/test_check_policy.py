"""The results that a requester checks by default."""

import random
from dataclasses import replace

import pytest
import trio

from kit.payment.parties import sealed_receipt
from zerostate.evidence.receipt import open_receipt
from zerostate.execution.manifest import PriceTerms
from zerostate.ids import new_task_id
from zerostate.node.submission import DEFAULT_PRICE
from zerostate.node.task.check_policy import TRUST_S, CheckPolicy, Result

TERMS = PriceTerms(**DEFAULT_PRICE)
RECEIPT = open_receipt(sealed_receipt(new_task_id(), 1))


def result(executor="bob", *, run_s=0.01, fuel=None, outcome="ok", terms=TERMS):
    fuel = round(run_s * 1e9) if fuel is None else fuel
    price = terms.price(fuel, outcome)
    receipt = replace(RECEIPT, fuel_used=fuel, price=price)
    # A receipt validates these fields, and the policy only compares them.
    object.__setattr__(receipt, "executor", executor)
    object.__setattr__(receipt, "outcome", outcome)
    return Result(receipt, terms, run_s)


def checked(policy, results, *, samples=True):
    """Return the positions of the honest `results` that are checked."""
    positions = []
    for position, each in enumerate(results):
        if policy.select(each, samples=samples):
            policy.confirm(each)
            positions.append(position)
    return positions


def unsampled():
    return CheckPolicy(lambda: 1.0)


async def test_first_result_of_each_executor_is_checked():
    assert checked(unsampled(), map(result, ["a", "a", "b", "a", "b"])) == [0, 2]


async def test_confirmed_failure_does_not_vouch_for_outputs():
    results = [result(outcome="exit_code"), result(), result()]

    assert checked(unsampled(), results) == [0, 1]


async def test_executor_is_checked_again_after_an_hour(autojump_clock):
    policy = unsampled()
    checked(policy, [result()])
    await trio.sleep(TRUST_S + 1)

    assert checked(policy, [result(), result()]) == [0]


async def test_share_of_the_user_replaces_only_the_sample():
    policy = CheckPolicy(lambda: 0.0)

    assert checked(policy, [result()] * 3, samples=False) == [0]


async def test_executor_that_falsifies_a_fifth_is_nearly_always_caught():
    def is_caught(seed):
        dice = random.Random(seed)
        positions = checked(CheckPolicy(dice.random), [result()] * 200)
        return any(dice.random() < 0.2 for _ in positions)

    assert sum(map(is_caught, range(10))) >= 8
    assert sum(map(is_caught, range(200))) >= 180


@pytest.mark.parametrize("executors", [1, 6, 40])
async def test_checks_of_long_tasks_take_a_tenth_of_the_work(executors):
    results = [result(n % executors, run_s=600) for n in range(200)]

    positions = checked(CheckPolicy(random.Random(1).random), results)

    assert positions[0] == 9
    assert min(executors, 19) <= len(positions) <= 20


async def test_price_that_the_time_cannot_explain_is_checked_without_credit():
    terms = TERMS.model_copy(update={"max_total": 10**12})
    long = result(run_s=600, terms=terms)
    inflated = result(run_s=600, fuel=10**14, terms=terms)

    assert checked(unsampled(), [result(), long, inflated]) == [0, 2]


async def test_confirmed_speed_is_plausible_afterwards():
    fast = result(fuel=5 * 10**8)

    assert checked(unsampled(), [result(), fast, fast]) == [0, 1]


async def test_price_far_above_those_of_others_is_checked_despite_a_matching_delay():
    usual = [result("carol")] * 5
    results = [result(), *usual, result(run_s=0.03), result(run_s=90)]

    assert checked(unsampled(), results) == [0, 1, 7]


async def test_own_unchecked_prices_do_not_make_a_higher_one_plausible():
    results = [*[result("carol")] * 5, *(result(run_s=s) for s in (0.01, 0.03, 0.09))]

    assert checked(unsampled(), results) == [0, 5, 7]


async def test_refuted_executor_is_checked_until_it_is_confirmed():
    policy = unsampled()
    checked(policy, [result()])
    policy.refute("bob")

    assert checked(policy, [result(run_s=600), result()]) == [0]
