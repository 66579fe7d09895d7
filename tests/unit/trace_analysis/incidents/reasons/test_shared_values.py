"""Tests of the attribute, flag or version that affected requests have in common."""

import tracemalloc

import pytest

from kit.stack.reasons import (
    FAULT,
    TIMES,
    call,
    examine,
    failing,
    requests,
    slow,
)
from kit.stack.recording import Recording
from zerostate.stack.comparison import evidence
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.selection import fitting
from zerostate.trace_analysis.incidents.reasons.sources import reasons_of

_ODD = [at for at in FAULT if at % 2]
_HALVES = "(20 of 20 slow requests, and 0 of 19 others)"


def _by_parity(key, odd, even):
    """Return a recording in which the requests with the value `odd` become slow."""
    return requests(
        lambda at: {"facts": {key: odd if at % 2 else even}} | slow(at in _ODD)
    )


def _flag(name, variant):
    attributes = ("feature_flag.key", name), ("feature_flag.result.variant", variant)
    return Event(name="feature_flag.evaluation", attributes=attributes)


@pytest.mark.parametrize(
    ("key", "odd", "even", "text"),
    [
        ("tenant.id", "acme", "other", "tenant.id = acme"),
        ("cache.warm", False, True, "cache.warm = false"),
        ("ratio", -1e-07, 0.5, "ratio = -1e-07"),
        ("http.request.header.x-plan", ("pro",), ("free",), "x-plan = pro"),
        ("tenant", 'a" || true } {"\\', "b", 'tenant = a" || true } {"\\'),
        ('say\t"a" \\ }', "é\x01", "b", 'say\t"a" \\ } = é\x01'),
    ],
)
def test_attribute_of_the_slow_requests_is_named_and_found(key, odd, even, text):
    found = examine(_by_parity(key, odd, even))

    assert found.reasons["attribute"].endswith(f"{text} {_HALVES}")
    assert "The affected requests have " in found.incident["summary"]
    assert found.traces("attribute") == _ODD


def test_attributes_that_are_incidental_or_secret_are_not_named():
    keys = (
        *("thread.id", "queue.wait_ms", "error.kind", "session.accessToken"),
        *("code.file.path", "code.line.number", "code.function.name"),
        *("http.request.header.authorization", "http.request.header.x-api-key"),
    )

    def fields(at):
        return {"facts": dict.fromkeys(keys, at % 2)} | slow(at in _ODD)

    assert examine(requests(fields)).reasons == {}


def test_value_that_healthy_requests_have_as_often_is_not_named():
    def fields(at):
        return {"facts": {"tenant": "a" if at % 20 else "b"}} | slow(at in _ODD)

    assert examine(requests(fields)).reasons == {}


def test_attribute_that_only_affected_requests_have_is_not_named():
    def fields(at):
        return {"facts": {"degraded": True} if at in _ODD else {}} | slow(at in _ODD)

    assert examine(requests(fields)).reasons == {}


def test_attribute_of_an_error_handler_is_not_named():
    spans = Recording()
    for at in TIMES:
        facts = {"code.function.name": "view"}
        top = spans.add("web GET", at, facts=facts, **failing(at in _ODD))
        if at in _ODD:
            facts = {"code.function.name": "write_error_page"}
            fields = {"parent": top, "kind": SpanKind.INTERNAL, "facts": facts}
            spans.add("web handle", at + 0.005, 0.001, **fields)

    assert examine(spans).reasons == {}


def test_value_is_named_beside_one_that_all_requests_have():
    spans = Recording()
    for at in TIMES:
        top = spans.add("web GET", at, **failing(at in _ODD))
        for item in ("wrapping", "lamp" if at % 2 else "chair"):
            fields = {"parent": top, "kind": SpanKind.INTERNAL, "facts": {"item": item}}
            spans.add("web price", at + 0.001, 0.001, **fields)

    assert examine(spans).reasons == {
        "attribute": "The affected requests have item = lamp"
        " (20 of 20 failed requests, and 0 of 19 others)"
    }


def test_flag_is_named_instead_of_other_flags_and_equivalent_attributes():
    def fields(at):
        flags = _flag("search", "on" if at % 2 else "off"), _flag("theme", "on")
        return {"events": flags, "facts": {"cohort": at % 2}} | slow(at in _ODD)

    found = examine(requests(fields))

    assert found.reasons == {
        "flag": f"The affected requests have the flag search = on {_HALVES}"
    }
    assert found.traces("flag") == _ODD


@pytest.mark.parametrize("large", [(900, 500, 1300, 700), (500, 500, 500, 500, 900)])
def test_size_is_named_as_a_threshold(large):
    def fields(at):
        size = large[at // 2 % len(large)] if at % 2 else 1 + at % 7
        return {"facts": {"cart.items": size}} | slow(at in _ODD)

    found = examine(requests(fields))

    assert found.reasons == {
        "attribute": f"The affected requests have cart.items ≥ 500 {_HALVES}"
    }
    assert found.traces("attribute") == _ODD


def _by_magnitude(key, smallest, convert=int):
    """Return a recording in which the slow requests have various values from 90,000 on."""

    def fields(at):
        value = (90_000 if at % 2 else smallest) + at * 37 % 100
        return {"facts": {key: convert(value)}} | slow(at in _ODD)

    return requests(fields)


@pytest.mark.parametrize("convert", [int, str])
@pytest.mark.parametrize(
    ("key", "smallest"),
    [
        ("zip", 10_000),
        ("address.postal_code", 1),
        ("customerId", 1),
        ("http.request.header.x-account-number", 1),
        ("size.id", 1),
        ("destination", 10_000),
    ],
)
def test_identifier_or_code_is_not_named_as_a_size(key, smallest, convert):
    assert examine(_by_magnitude(key, smallest, convert)).reasons == {}


@pytest.mark.parametrize(
    ("key", "smallest"),
    [("zip.size", 10_000), ("order.paid", 1), ("items_per_order", 1)],
)
def test_quantity_that_resembles_an_identifier_is_named_as_a_size(key, smallest):
    found = examine(_by_magnitude(key, smallest, str))

    assert found.reasons["attribute"].endswith(f"{key} ≥ 90003 {_HALVES}")


def test_numeric_id_is_named_as_a_value_despite_an_outlier():
    def fields(at):
        tenant = 9_000 if at % 2 else 1 + at % 7
        return {"facts": {"tenant.id": tenant}} | slow(at in _ODD or at == 120)

    assert examine(requests(fields)).reasons == {
        "attribute": "The affected requests have tenant.id = 9000"
        " (20 of 21 slow requests, and 0 of 18 others)"
    }


def test_fault_of_three_tenants_names_them_all():
    def fields(at):
        tenant = "abcdef"[at % 6]
        return {"facts": {"tenant": tenant}} | slow(at in FAULT and tenant in "bdf")

    reason = examine(requests(fields)).reasons["attribute"]

    claim, _, proof = reason.partition(" (")
    values = claim.removeprefix("The affected requests have tenant = ")
    assert sorted(values.replace(" or", ",").split(", ")) == ["b", "d", "f"]
    assert f"({proof}" == _HALVES


def test_counter_is_not_named_as_a_size():
    spans = requests(lambda at: {"facts": {"sequence": at**4}} | slow(at in FAULT))

    assert examine(spans).reasons == {}


def test_figures_of_a_sample_say_so():
    def fields(at):
        is_odd = at * 8 % 2 == 1
        return {"facts": {"plan": is_odd}} | slow(is_odd and int(at) in FAULT)

    found = examine(requests(fields, [at / 8 for at in range(400, 1_400)]))

    assert found.reasons["attribute"].endswith(
        "(80 of 80 sampled slow requests, and 0 of 80 sampled others)"
    )


def test_figures_say_so_if_not_all_traces_could_be_read(monkeypatch):
    monkeypatch.setattr(fitting, "MAX_READ_SPANS", 60)

    found = examine(_by_parity("tenant", "a", "b"))

    assert found.reasons["attribute"].endswith(
        "(10 of 10 sampled slow requests, and 0 of 10 sampled others)"
    )


def test_attributes_with_unique_names_take_little_memory(monkeypatch):
    def fields(at):
        return {"facts": {f"item.{at}.{n}": n for n in range(10)}} | slow(at in FAULT)

    def measured(case):
        tracemalloc.start()
        try:
            return reasons_of(case)
        finally:
            peaks_bytes.append(tracemalloc.get_traced_memory()[1])
            tracemalloc.stop()

    peaks_bytes = []
    monkeypatch.setattr(evidence, "reasons_of", measured)

    examine(requests(fields))

    assert max(peaks_bytes) < 5e6


def _released_caller(release_s):
    """Return a recording in which ``api`` fails from 100 s on, and its caller is released."""
    spans = Recording()
    for at in TIMES:
        resource = {"service.version": "2" if at >= release_s else "1"}
        top = spans.add("web GET", at, 0.03, resource=resource)
        client = call(spans, top, "web GET", 0.02, resource=resource)
        spans.add("api GET", at + 0.002, parent=client, **failing(at >= 100))
    return spans


def test_release_of_a_caller_that_breaks_its_callee_is_the_first_cause():
    found = examine(_released_caller(100))

    assert found.cause == "web"
    assert found.reasons == {
        "version": "The affected requests pass through version 2 of web"
        " (80 of 80 sampled affected requests, and 0 of 40 sampled earlier ones)"
    }
    assert found.traces("version") == list(range(100, 200))


@pytest.mark.parametrize("release_s", [80, 108])
def test_release_shortly_before_or_after_the_start_is_not_named(release_s):
    found = examine(_released_caller(release_s))

    assert (found.cause, found.reasons) == ("api", {})
