"""Manifest validation and pricing."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zerostate.errors import ERROR_CODES, ManifestError
from zerostate.execution.manifest import (
    GIGAFUEL,
    MAX_MANIFEST_BYTES,
    FailureTerms,
    Limits,
    PriceTerms,
    load_manifest,
)

MINIMAL = {
    "name": "sha256",
    "version": "1.0",
    "module_sha256": "0" * 64,
    "price": {"base": 10, "per_gigafuel": 5, "max_total": 100},
}


def manifest(**changes):
    return load_manifest(json.dumps(MINIMAL | changes).encode())


def problems_of(data):
    with pytest.raises(ManifestError) as caught:
        load_manifest(data)
    return caught.value.problems


def test_omitted_fields_have_defaults():
    parsed = manifest()

    assert parsed.entry_point == "_start"
    assert parsed.args == ()
    assert parsed.capabilities == ("wasm",)
    assert parsed.limits == Limits()
    assert parsed.limits.fuel == 10_000_000_000
    assert parsed.limits.memory_bytes == 64 << 20


def test_canonical_form_round_trips_and_ignores_source_formatting():
    pretty = json.dumps(dict(reversed(MINIMAL.items())), indent=4).encode()
    parsed = load_manifest(pretty)

    assert load_manifest(parsed.canonical_bytes()) == parsed
    assert parsed.canonical_bytes() == manifest().canonical_bytes()
    assert parsed.sha256() == manifest().sha256()


def test_all_problems_are_reported_with_their_fields():
    problems = problems_of(
        json.dumps(
            {
                "name": "Not A Name",
                "module_sha256": "0" * 63,
                "entry_point": "alloc",
                "limits": {"fuel": "7", "memory_bytes": 1 << 40, "wall_s": 0},
                "price": {"base": 1.5, "per_gigafuel": -1, "max_total": 1},
                "priority": "high",
            }
        ).encode()
    )

    assert sorted(problem.partition(":")[0] for problem in problems) == [
        "entry_point",
        "limits.fuel",
        "limits.memory_bytes",
        "limits.wall_s",
        "module_sha256",
        "name",
        "price.base",
        "price.per_gigafuel",
        "priority",
        "version",
    ]


@pytest.mark.parametrize(
    ("data", "problem"),
    [
        (b"", "manifest: Invalid JSON"),
        (b"[]", "manifest: Input should be an object"),
        (
            b" " * (MAX_MANIFEST_BYTES + 1),
            "manifest: size 16385 exceeds the limit of 16384",
        ),
        (
            json.dumps(MINIMAL | {"limits": {"wall_s": float("nan")}}).encode(),
            "limits.wall_s: Input should be",
        ),
    ],
)
def test_unparsable_manifest_reports_one_problem(data, problem):
    (actual,) = problems_of(data)

    assert actual.startswith(problem)


@pytest.mark.parametrize("name", ["run", "_run.v2-fast", "_start"])
def test_valid_entry_point_is_accepted(name):
    assert manifest(entry_point=name).entry_point == name


@pytest.mark.parametrize("name", ["", "1st", "a b", "x" * 65, "memory", "_initialize"])
def test_malformed_or_reserved_entry_point_is_rejected(name):
    (problem,) = problems_of(json.dumps(MINIMAL | {"entry_point": name}).encode())

    assert problem.startswith("entry_point: ")


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        (
            {"entrypoint": "run"},
            "entrypoint: unknown field; did you mean entry_point?",
        ),
        (
            {"limits": {"wall": 5}},
            "limits.wall: unknown field; did you mean wall_s?",
        ),
        (
            {"price": MINIMAL["price"] | {"on_failure": {"traps": "base"}}},
            "price.on_failure.traps: unknown field; did you mean trap?",
        ),
        ({"zzz": 1}, "zzz: unknown field"),
        ({"price": {"base": 0, "max_total": 1}}, "price.per_gigafuel: is missing"),
    ],
)
def test_unknown_or_missing_field_has_clear_message(changes, problem):
    assert problems_of(json.dumps(MINIMAL | changes).encode()) == (problem,)


def test_inconsistent_price_is_reported_with_other_problems():
    price = {"base": 2, "per_gigafuel": 0, "max_total": 1}
    wrong = MINIMAL | {"price": price, "name": "Not A Name"}

    problems = problems_of(json.dumps(wrong).encode())

    assert [problem.partition(":")[0] for problem in problems] == ["name", "price"]


def test_base_price_above_cap_is_rejected():
    price = {"base": 2, "per_gigafuel": 0, "max_total": 1}

    assert problems_of(json.dumps(MINIMAL | {"price": price}).encode()) == (
        "price: base (2) exceeds max_total (1)",
    )


@pytest.mark.parametrize(
    ("fuel", "price"),
    [(0, 10), (1, 11), (GIGAFUEL, 15), (GIGAFUEL + 1, 16), (10**15, 100)],
)
def test_fuel_is_charged_pro_rata_rounded_up_and_capped(fuel, price):
    assert manifest().price.price(fuel) == price


FAULTS = tuple(FailureTerms.model_fields)
NEVER_PAID = sorted(ERROR_CODES - set(FAULTS))


def test_failures_are_free_by_default():
    terms = manifest().price

    assert {terms.price(10**15, code) for code in ERROR_CODES} == {0}


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize(
    ("rate", "price"), [("none", 0), ("base", 10), ("metered", 16)]
)
def test_module_failure_is_priced_at_its_rate(fault, rate, price):
    terms = PriceTerms(base=10, per_gigafuel=5, max_total=100, on_failure={fault: rate})

    assert terms.price(GIGAFUEL + 1, fault) == price
    others = {terms.price(GIGAFUEL, other) for other in FAULTS if other != fault}
    assert others == {0}


ALL_METERED = PriceTerms(
    base=10,
    per_gigafuel=5,
    max_total=100,
    on_failure=dict.fromkeys(FAULTS, "metered"),
)


@pytest.mark.parametrize("code", [*NEVER_PAID, "rate", "model_config", "no such"])
def test_non_billable_outcome_is_free(code):
    assert ALL_METERED.price(10**15, code) == 0


@pytest.mark.parametrize(
    ("on_failure", "field"),
    [
        ({"worker_lost": "metered"}, "price.on_failure.worker_lost"),
        ({"invalid_module": "base"}, "price.on_failure.invalid_module"),
        ({"trap": "half"}, "price.on_failure.trap"),
        ("metered", "price.on_failure"),
    ],
)
def test_invalid_failure_terms_are_rejected(on_failure, field):
    price = MINIMAL["price"] | {"on_failure": on_failure}
    (problem,) = problems_of(json.dumps(MINIMAL | {"price": price}).encode())

    assert problem.startswith(f"{field}: ")


def test_negative_fuel_raises_value_error():
    with pytest.raises(ValueError, match="negative"):
        manifest().price.price(-1)


AMOUNTS = st.integers(0, 2**63 - 1)


@given(
    st.tuples(AMOUNTS, AMOUNTS).map(sorted),
    AMOUNTS,
    st.integers(0, 10**15),
    st.integers(0, 10**6),
)
def test_price_is_integer_and_monotonic_in_fuel(amounts, per_gigafuel, fuel, more):
    base, cap = amounts
    terms = PriceTerms(base=base, per_gigafuel=per_gigafuel, max_total=cap)

    price = terms.price(fuel)

    assert type(price) is int
    assert 0 <= price <= cap
    assert terms.price(fuel + more) >= price
    exact = base * GIGAFUEL + per_gigafuel * fuel
    assert price == cap or 0 <= price * GIGAFUEL - exact < GIGAFUEL


RATES = st.sampled_from(["none", "base", "metered"])


@st.composite
def any_terms(draw):
    base, cap = sorted((draw(AMOUNTS), draw(AMOUNTS)))
    rates = st.fixed_dictionaries({}, optional=dict.fromkeys(FAULTS, RATES))
    return PriceTerms(
        base=base,
        per_gigafuel=draw(AMOUNTS),
        max_total=cap,
        on_failure=draw(rates),
    )


@given(
    any_terms(),
    st.sampled_from(sorted(ERROR_CODES)),
    st.integers(0, 10**15),
    st.integers(0, 10**6),
)
def test_failure_price_is_monotonic_and_at_most_success_price(terms, code, fuel, more):
    price = terms.price(fuel, code)

    assert type(price) is int
    assert 0 <= price <= terms.price(fuel) <= terms.max_total
    assert terms.price(fuel + more, code) >= price
    due = {"none": 0, "base": terms.base, "metered": terms.price(fuel)}
    assert price == due[terms.on_failure.model_dump().get(code, "none")]
