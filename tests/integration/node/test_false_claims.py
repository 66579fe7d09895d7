"""Jobs whose executors lie: the outputs, the cost, and who is named."""

import json
from collections import Counter

import pytest

from kit.node.job_accounts import stack_with
from kit.node.lying_executors import FUEL, HONEST, LIES, OTHER_ENGINE, LyingWorld

PRICE = 110
"""The price of an honest run."""

HONEST_ONLY = {"first": {}, "second": {}, "third": {}}


@pytest.fixture
def run_job(tmp_path, monkeypatch):
    def run(claims, *, inputs=6, failing=0, on_failure=(), **options):
        price = {"base": 10, "per_gigafuel": 1000, "max_total": 1000}
        price["on_failure"] = dict.fromkeys(on_failure, "metered")
        manifest = tmp_path / "terms.json"
        manifest.write_text(json.dumps({"price": price}))
        good = [b"input-%02d" % n for n in range(inputs)]
        bad = [b"overflow-%d" % n for n in range(failing)]
        world = LyingWorld(
            tmp_path, monkeypatch, claims, good + bad, manifest=manifest, **options
        ).run()

        assert world.outputs == {data.decode(): data[::-1] for data in good}
        assert len(world.summary["failed"]) == failing
        assert world.summary["cost"] == world.paid.total()
        return world

    return run


def named_on_the_page(world, field="unreproduced"):
    stack = stack_with(world.exported)
    job = stack.get(f"/api/zs/jobs/{world.summary['trace_id']}").json()
    return {world.name_of(e["peerId"]) for e in job["executors"] if e.get(field)}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("on_failure", [(), ("trap", "exit_code", "deadline")])
@pytest.mark.threat("false-result")
def test_checked_job_names_every_liar_and_pays_none(run_job, seed, on_failure):
    world = run_job(
        HONEST | LIES,
        inputs=40,
        failing=2,
        on_failure=on_failure,
        seed=seed,
        spot_check_ratio=1,
    )

    # Until its deadline, a silent executor cannot be told from a slow one.
    assert world.named == named_on_the_page(world) == set(LIES) - {"silence"}
    assert "silence" in dict(world.executions)
    assert named_on_the_page(world, "stragglers") == {"silence"}
    assert set(world.paid) <= set(HONEST)
    assert world.paid.total() <= (42 if on_failure else 40) * PRICE


@pytest.mark.parametrize("by", ["local", "executor"])
@pytest.mark.parametrize("lie", ["overflow", "deadline", "fuel-and-engine"])
@pytest.mark.threat("false-result")
def test_claim_that_depends_on_the_executor_is_checked(run_job, caplog, lie, by):
    world = run_job(
        HONEST_ONLY | {"liar": LIES[lie]},
        on_failure=("trap", "deadline"),
        spot_check_ratio=1,
        spot_check_by=by,
    )

    assert world.named == named_on_the_page(world) == {"liar"}
    assert "liar" not in world.paid
    assert "and will not pay for it" in caplog.text
    # An honest executor could have caused it, so its other outputs are not in doubt.
    assert world.summary["mismatches"] == {}


@pytest.mark.parametrize(
    "lie", ["overflow", "invalid-module", "crash", "unsigned", "dispute"]
)
@pytest.mark.threat("stopped-job")
def test_unchecked_failure_is_tried_elsewhere_and_its_executor_named(run_job, lie):
    world = run_job({"honest": {}, "liar": LIES[lie]})

    assert world.named == named_on_the_page(world) == {"liar"}
    assert world.paid == {"honest": 6 * PRICE}


def test_executor_that_is_silent_until_the_deadline_is_named(run_job):
    world = run_job({"honest": {}, "liar": LIES["silence"]}, deadline_s=2)

    assert (world.named, set(world.paid)) == ({"liar"}, {"honest"})


@pytest.mark.parametrize(
    ("lie", "options", "has_incident"),
    [
        ("crash", {"inputs": 60}, True),
        ("crash", {"inputs": 2}, False),
        ("overflow", {"spot_check_ratio": 1}, True),
    ],
    ids=["repeated", "once", "checked"],
)
def test_failures_that_others_do_not_reproduce_fail_the_checks_of_their_executor(
    run_job, lie, options, has_incident
):
    world = run_job({"honest": {}, "liar": LIES[lie]}, **options)

    assert world.named == {"liar"}
    assert world.failed_checks == (
        {("liar", "not_reproduced")} if has_incident else set()
    )


@pytest.mark.parametrize(
    ("options", "executions"),
    [
        ({}, 2),
        ({"on_failure": ["trap"]}, 1),
        ({"spot_check_ratio": 1}, 1),
        ({"spot_check_ratio": 1, "spot_check_by": "executor"}, 2),
    ],
    ids=["unchecked", "billed", "checked locally", "checked by an executor"],
)
def test_real_stack_overflow_runs_at_most_twice(run_job, options, executions):
    world = run_job(HONEST_ONLY, inputs=1, failing=2, **options)

    counts = Counter(data for _, data in world.executions if b"overflow" in data)
    assert list(counts.values()) == [executions] * 2
    assert world.named == set()


def test_output_for_an_input_that_overflows_the_stack_is_rejected(run_job):
    claims = {"honest": {}, "liar": LIES["output"]}
    world = run_job(claims, inputs=0, failing=6, spot_check_ratio=1)

    assert (world.named, world.paid) == ({"liar"}, {})


@pytest.mark.parametrize("by", ["local", "executor"])
def test_honest_executors_with_other_engines_are_paid_and_not_named(run_job, by):
    world = run_job(HONEST, failing=1, spot_check_ratio=1, spot_check_by=by)

    assert (world.named, set(world.paid)) == (set(), set(HONEST))
    assert set(world.summary["spot_checks"]) == {"confirmed"}


@pytest.mark.parametrize(
    ("claim", "by"),
    [({}, "executor"), (LIES["deadline"], "executor"), (LIES["deadline"], "local")],
    ids=["output", "timeout", "timeout checked locally"],
)
def test_check_that_times_out_while_compiling_refutes_nothing(
    tmp_path, monkeypatch, claim, by
):
    price = {"base": 10, "per_gigafuel": 1000, "max_total": 1000}
    price["on_failure"] = {"deadline": "metered"}
    manifest = tmp_path / "terms.json"
    manifest.write_text(json.dumps({"price": price}))
    slow = LIES["deadline"] | {"fuel": 0}
    claims = {"fast": claim, "slow": slow, "slower": slow}
    inputs = [b"input-%d" % n for n in range(3)]
    options = {"manifest": manifest, "spot_check_ratio": 1, "spot_check_by": by}
    world = LyingWorld(tmp_path, monkeypatch, claims, inputs, **options)
    world.local_claim = slow

    world.run()

    runs = Counter(name for name, _ in world.executions)
    assert "fast" not in world.named
    assert world.paid["fast"] == PRICE * runs["fast"] > 0


@pytest.mark.threat("false-check")
def test_checker_that_understates_its_fuel_costs_others_nothing(run_job):
    claims = {"first": {}, "second": {}}
    claims["liar"] = {"fuel": FUEL * 81 // 100, "engine": OTHER_ENGINE}
    world = run_job(claims, spot_check_ratio=1, spot_check_by="executor")

    runs = Counter(name for name, _ in world.executions)
    assert world.named == set()
    assert all(world.paid[name] == runs[name] * PRICE for name in ("first", "second"))


def test_difference_in_price_without_a_third_executor_is_paid_and_undecided(run_job):
    claims = {"honest": {}, "liar": LIES["fuel-and-engine"]}
    world = run_job(claims, inputs=2, spot_check_ratio=1, spot_check_by="executor")

    assert world.summary["spot_checks"]["undecided"] > 0
    assert world.paid == {"honest": 2 * PRICE, "liar": 2 * (PRICE + 1)}
