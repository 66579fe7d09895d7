"""Tests for ``/api/zs/compare`` and ``zerostate compare``."""

import time
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

import kit.stack.spans as kit
from kit.stack.cli_client import asked
from kit.stack.spans import batch, of_service, span
from zerostate.cli.main import main
from zerostate.cli.stack.comparison import compare, table
from zerostate.errors import InvalidQueryError, QueryDeadlineError
from zerostate.stack.comparison.redundancy import scopes
from zerostate.stack.selection.span_set import SpanSet
from zerostate.stack.traceql.parser import condition_of

_HEADERS = ("SELECTED", "OTHERS")
_HOUR_MS = 3_600_000


def _traffic(
    *, ago_ms=60_000, first=1, version="2", failing=20, duration_ms=1, resource=()
):
    """Return 60 spans of one version on three hosts; all failures are on host c."""
    start_ms = (time.time_ns() - kit.T0_NS) // kit.MS_NS - ago_ms
    spans = []
    for number in range(60):
        error = number < failing
        attributes = [
            ("host", "c" if error else "ab"[number % 2]),
            ("request", f"{first}-{number}"),
        ]
        if error:
            attributes.append(("error.type", "timeout"))
        spans.append(
            span(
                first + number,
                1,
                start_ms=start_ms,
                duration_ms=duration_ms,
                attributes=tuple(attributes),
                error=error,
            )
        )
    resource = (("service.version", version), *resource)
    return batch(of_service("shop", *spans, resource=resource))


def _compare(selection, *stored, others="", ago_s=0):
    return asked(
        lambda query: compare(
            query, selection, others=others, since_s=3_600, ago_s=ago_s
        ),
        *stored,
    )


def test_cause_ranks_first_and_redundant_attributes_last():
    result = _compare("{ status = error }", _traffic())

    assert (result["selection"], result["baseline"]) == ({"spans": 20}, {"spans": 40})
    first, *rest = result["attributes"]
    assert first["attribute"] == "span.host"
    assert first["values"][0] == {
        "value": "c",
        "selection": {"spans": 20, "share": 1.0},
        "baseline": {"spans": 0, "share": 0.0},
    }
    assert {item["attribute"] for item in rest} == {"status", "span.error.type"}
    assert all(item["restatesSelection"] for item in rest)

    headline, counts, reason, query, head, row, *_, same = table(result, _HEADERS)
    assert headline == (
        "100.0% of the selected spans have span.host = c, compared with 0.0% of the others."
    )
    assert counts == "20 spans, compared with 40 others"
    assert reason.startswith("reason: The affected requests have host = c (20 of 20 ")
    assert query.startswith("  traces from ")
    assert query.endswith(result["causes"][0]["reasons"][0]["query"]["text"])
    assert head.split() == ["EXPLAINS", "ATTRIBUTE", "VALUE", *_HEADERS]
    assert row.split()[1:] == ["span.host", "c", "100.0%", "0.0%"]
    assert same.startswith("Redundant attributes: ")


@pytest.mark.parametrize("times_out", [False, True])
def test_failures_are_summarised_unless_their_sample_times_out(times_out, monkeypatch):
    if times_out:
        # The later samples are those of the causes.
        results = [QueryDeadlineError("query timed out"), ([], True), ([], True)]
        monkeypatch.setattr(SpanSet, "sampled_ids", AsyncMock(side_effect=results))
    start_ms = (time.time_ns() - kit.T0_NS) // kit.MS_NS - 60_000
    spans = [span(n + 1, 1, start_ms=start_ms, error=n < 20) for n in range(60)]

    result = _compare("{ status = error }", batch(of_service("shop", *spans)))

    assert result["selection"] == {"spans": 20}
    assert ("20 traces with errors" in result.get("summary", "")) is not times_out


def test_time_range_is_compared_with_baseline():
    before = _traffic(ago_ms=24 * _HOUR_MS + 60_000, first=100, version="1")
    result = _compare("{ }", _traffic(), before, ago_s=24 * 3600)

    [ranked] = result["attributes"]
    assert ranked["attribute"] == "resource.service.version"
    assert {item["value"] for item in ranked["values"]} == {"1", "2"}


def test_baseline_comparison_reports_operation_changes():
    day_ms = 24 * _HOUR_MS
    before = _traffic(ago_ms=day_ms + 1_800_000, first=100, failing=6, duration_ms=50)
    now = _traffic(failing=0, duration_ms=100)
    result = _compare("{ }", now, before, ago_s=day_ms // 1000)

    [operation] = result["operations"]
    now, then = operation["selection"], operation["baseline"]
    assert (now["calls"], now["errors"], now["p95"]) == (60, 0, 100_000)
    assert (then["calls"], then["errorRatio"], then["p95"]) == (60, 0.1, 50_000)
    summary, head, row, *_ = table(result, _HEADERS)
    assert summary == (
        "op in shop is slower: median 50 ms → 100 ms; "
        "its median self time is about 50 ms → 100 ms."
    )
    assert head.split() == [
        "SERVICE",
        "OPERATION",
        "KIND",
        "CALLS/S",
        "ERRORS",
        "P95",
    ]
    # The store covers only the second half of the baseline hour.
    assert then["callsPerSecond"] == pytest.approx(60 / 1800, rel=0.05)
    assert row.endswith(" → 0.0167  10.0% → 0.0%  50 ms → 100 ms")


def test_two_filters_are_compared():
    old = _traffic(first=100, version="1", failing=0)
    other = _traffic(first=200, version="0")
    result = _compare(
        '{ resource.service.version = "2" } // new',
        *(_traffic(), old, other),
        others='{ resource.service.version = "1" } // old',
    )

    assert (result["selection"], result["baseline"]) == ({"spans": 60}, {"spans": 60})
    ranked = {
        item["attribute"]: item["restatesSelection"] for item in result["attributes"]
    }
    assert ranked["resource.service.version"]
    assert not ranked["span.host"]


def test_version_comparison_leads_with_changed_operation():
    def deployment(version, **options):
        keys = "k8s.pod.name", "service.instance.id"
        resource = tuple((key, f"id-{version}") for key in keys)
        return _traffic(version=version, resource=resource, **options)

    result = _compare(
        '{ resource.service.version = "2" }',
        deployment("1", first=100, failing=0),
        deployment("2"),
    )

    summary, _, row, *_, redundant = table(result, _HEADERS)
    assert summary == "op in shop fails more often: 0.0% → 33.3%."
    assert "60 → 60" in row
    assert "k8s.pod.name" in redundant
    assert "service.instance.id" in redundant


def test_operations_of_different_namespaces_are_compared_separately():
    eu, us = ((("service.namespace", name),) for name in ("eu", "us"))
    result = _compare(
        '{ resource.service.version = "2" }',
        _traffic(first=100, version="1", resource=eu, duration_ms=10),
        _traffic(first=200, resource=eu, duration_ms=30),
        _traffic(first=300, resource=us, duration_ms=500),
    )

    assert result["summary"] == (
        "op in eu/shop is slower: median 10 ms → 30 ms; "
        "its median self time is about 10 ms → 30 ms."
    )


def test_small_selection_is_reported_as_too_few():
    result = _compare("{ status = error }", _traffic(failing=2))

    counts, message, *_ = table(result, _HEADERS)
    assert counts == "2 spans, compared with 58 others"
    assert "Too few" in message


@pytest.mark.parametrize(
    ("selection", "message"),
    [
        ("{ } | rate()", "must select spans"),
        ("{ } >> { }", "a single span filter"),
        ("{ status = eror }", "column"),
        ("{ traceDuration > 1s }", "evaluated per span"),
        ("{ childCount > 1 || status = error }", "evaluated per span"),
    ],
)
def test_invalid_selection_is_rejected(selection, message):
    with pytest.raises(InvalidQueryError, match=message):
        _compare(selection)


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({}, "'selection', or 'baselineStart' and 'baselineEnd', is required"),
        ({"selection": "{ }", "baselineStart": "1"}, "add its condition to 'q'"),
        ({"baselineStart": "2", "baselineEnd": "1"}, "must be before 'baselineEnd'"),
    ],
)
def test_invalid_parameter_combination_is_rejected(params, message):
    with pytest.raises(InvalidQueryError, match=message):
        asked(lambda query: query.request("/api/zs/compare", params))


def test_with_and_ago_options_are_mutually_exclusive(capsys):
    assert main(["compare", "{ }", "--with", "{ }", "--ago", "1d"]) == 2
    assert "--with and --ago are mutually exclusive" in capsys.readouterr().err


def test_shares_are_weighted_for_sampling():
    start_ms = (time.time_ns() - kit.T0_NS) // kit.MS_NS - 60_000
    # 20 failures on host a; of the successes, 20 on host a and 20 of 80 on host b.
    spans = [
        replace(
            span(
                number + 1,
                1,
                start_ms=start_ms,
                attributes=(("host", "b" if number >= 40 else "a"),),
                error=number < 20,
            ),
            trace_state="ot=th:c" if number >= 40 else "",
        )
        for number in range(60)
    ]

    result = _compare("{ status = error }", batch(of_service("shop", *spans)))

    assert result["estimated"]
    assert result["baseline"] == {"spans": 100}
    assert result["attributes"][0]["values"][0]["baseline"] == {
        "spans": 20,
        "share": 0.2,
    }
    assert "Figures are estimated from sampled spans." in table(result, _HEADERS)


def test_conditions_on_one_exception_event_are_not_part_of_the_scope():
    error = 'event.exception.type = "A" && event.exception.message = "b"'
    selection = condition_of(f'name = "pay" && span.tier = "free" && {error}')

    narrowest, _ = scopes(selection)

    assert narrowest[0] == condition_of('name = "pay" && span.tier = "free"')
    assert narrowest[1] == condition_of(error)
