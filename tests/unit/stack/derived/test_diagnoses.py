"""Tests for ``/api/zs/errors`` and ``/api/zs/findings``."""

import asyncio

import pytest

from kit.stack.cli_client import asked, store_client
from kit.stack.spans import T0_NS, batch, of_service, span
from kit.stack.temp_store import async_temporary_store
from kit.stack.traffic import during, traffic
from zerostate.stack.error_groups import history as error_history
from zerostate.stack.error_groups import listing
from zerostate.stack.error_groups import search as error_search
from zerostate.stack.findings import latency_findings
from zerostate.stack.otlp import Event, SpanKind

_RANGE = {"start": str(T0_NS), "end": str(T0_NS + 60 * 10**9)}


def _failure(number, message, kind="KeyError", line=None, function="pay", **fields):
    exception = {"exception.type": kind, "exception.message": message}
    if line:
        exception["exception.stacktrace"] = (
            f'  File "/app/a.py", line {line}, in {function}'
        )
    events = (Event(T0_NS, "exception", tuple(exception.items())),)
    return span(number, 1, "pay", start_ms=number, error=True, events=events, **fields)


def _version(version, *spans):
    return of_service("shop", *spans, resource=(("service.version", version),))


def _get(path, *groups, **params):
    return asked(
        lambda query: query.request(f"/api/zs/{path}", _RANGE | params), batch(*groups)
    )


def test_burst_does_not_hide_other_errors_of_its_operation(monkeypatch):
    monkeypatch.setattr(error_search, "MAX_EXACT_TRACES", 10)
    rare = [
        _failure(1, "no stock"),
        _failure(2, "order 1 is late", "OSError"),
        span(3, 1, "pay", error=True),
    ]
    burst = [_failure(n, f"order {n} is late") for n in range(10, 60)]

    body = _get("errors", _version("1", *rare, *burst[:5]), _version("2", *burst[5:]))

    assert [
        (g["count"], g["precision"], g["firstVersion"]) for g in body["groups"]
    ] == [
        (50, "estimated", "1"),
        *[(1, "exact", "1")] * 3,
    ]
    assert sum(body["groups"][0]["trend"]) == 50
    assert body["complete"]


@pytest.mark.parametrize(
    ("service", "expected"),
    [
        ("bank", ["eu/bank", "us/bank"]),
        ("us/bank", ["us/bank"]),
        ("eu/shop", ["shop"]),
        ("us/shop", []),
    ],
)
def test_errors_of_a_plain_or_qualified_service(service, expected):
    groups = (
        of_service(name, _failure(n, "late"), resource=(("service.namespace", space),))
        for n, (space, name) in enumerate(
            [("eu", "bank"), ("us", "bank"), ("eu", "shop")], 1
        )
    )

    body = _get("errors", *groups, service=service)

    assert sorted(each["service"] for each in body["groups"]) == expected


def test_frames_group_errors_whatever_their_message_and_line(monkeypatch):
    monkeypatch.setattr(error_search, "MAX_EXACT_TRACES", 10)
    spans = [_failure(n, "user " + "x" * n, line=n) for n in range(1, 41)]

    [group] = _get("errors", of_service("shop", *spans))["groups"]

    assert (group["count"], group["frames"]) == (40, ["pay (a.py:40)"])


def test_burst_does_not_hide_error_that_differs_only_in_its_stack_trace():
    rare = _failure(1, "late", line=1, function="ship")
    burst = [_failure(n, "late", line=1) for n in range(2, 300)]

    body = _get("errors", of_service("shop", rare, *burst))

    assert [(g["frames"], g["count"], g["precision"]) for g in body["groups"]] == [
        (["pay (a.py:1)"], 298, "estimated"),
        (["ship (a.py:1)"], 1, "exact"),
    ]
    assert (body["complete"], body["analysedTraces"]) == (True, 6)


def test_error_with_countless_messages_leaves_room_for_others(monkeypatch):
    monkeypatch.setattr(error_search, "MAX_DIAGNOSED_TRACES", 5)
    monkeypatch.setattr(error_history, "_PAST_EFFORT", 1)
    burst = [_failure(n, "user " + "x" * n) for n in range(2, 30)]

    body = _get("errors", of_service("shop", _failure(1, "full", "OSError"), *burst))

    assert {(g["title"], g["precision"]) for g in body["groups"]} == {
        ("KeyError in shop", "lower_bound"),
        ("OSError in shop", "exact"),
    }
    assert not body["complete"]


def test_incomplete_search_still_lists_every_failing_operation(monkeypatch):
    monkeypatch.setattr(listing, "MAX_FAILED_TRACES", 10)
    burst = [_failure(n, "late", duration_ms=n) for n in range(2, 30)]

    body = _get("errors", of_service("shop", span(1, 1, "old", error=True), *burst))

    assert [(g["operation"], g["count"], g["precision"]) for g in body["groups"]] == [
        ("pay", 10, "lower_bound"),
        ("old", 1, "lower_bound"),
    ]
    assert not body["complete"]


def test_result_includes_errors_that_have_just_arrived():

    async def run():
        async with async_temporary_store() as store, store_client(store) as query:
            for number in (1, 2):
                await store.write(batch(of_service("shop", _failure(number, "late"))))
                [group] = (await query.request("/api/zs/errors", _RANGE))["groups"]
                assert group["count"] == number

    asyncio.run(run())


def test_request_for_a_preview_gets_the_complete_result():
    spans = [_failure(n, "late") for n in range(1, 60)]

    body = _get("errors", of_service("shop", *spans), preview="true")

    assert (body["preview"], body["complete"]) == (False, True)
    assert [(g["count"], g["precision"]) for g in body["groups"]] == [(59, "exact")]


@pytest.mark.parametrize(
    ("old_ms", "new_ms", "expected"),
    [(10, 200, ["service.version = 2"]), (200, 10, [])],
)
def test_only_the_later_version_is_a_regression(old_ms, new_ms, expected):
    def requests(first, duration_ms):
        return (
            span(
                n,
                1,
                "GET /",
                start_ms=n * 1000,
                duration_ms=duration_ms,
                kind=SpanKind.SERVER,
            )
            for n in range(first, first + 20)
        )

    body = _get(
        "findings",
        _version("1", *requests(1, old_ms)),
        _version("2", *requests(21, new_ms)),
    )

    assert [finding["subject"] for finding in body["findings"]] == expected


@pytest.mark.parametrize(
    ("slow_s", "expected"),
    [(range(1, 41, 2), ["service.instance.id = b"]), (range(21, 41), [])],
    ids=["replica", "restart"],
)
def test_slow_instance_is_found_only_beside_a_fast_one(slow_s, expected):
    def instance(name, times_s, duration_ms):
        fields = {"duration_ms": duration_ms, "kind": SpanKind.SERVER}
        spans = (span(n, 1, "GET /", start_ms=n * 1000, **fields) for n in times_s)
        return of_service("shop", *spans, resource=(("service.instance.id", name),))

    fast_s = [each for each in range(1, 41) if each not in slow_s]

    body = _get("findings", instance("a", fast_s, 10), instance("b", slow_s, 900))

    assert [each["subject"] for each in body["findings"]] == expected


@pytest.mark.parametrize("first_ms", [0, 59_000])
def test_slow_pod_is_found_if_it_ran_for_a_small_part_of_the_range(first_ms):
    def pod(name, times_ms, duration_ms):
        fields = {"duration_ms": duration_ms, "kind": SpanKind.SERVER}
        spans = (span(n + 1, 1, "GET /", start_ms=n, **fields) for n in times_ms)
        return of_service("shop", *spans, resource=(("k8s.pod.name", name),))

    steady = pod("a", range(0, 60_000, 50), 10)
    brief = pod("b", range(first_ms + 25, first_ms + 1000, 50), 900)

    body = _get("findings", steady, brief)

    assert [each["subject"] for each in body["findings"]] == ["k8s.pod.name = b"]


@pytest.mark.parametrize(
    ("key", "is_found"), [("portfolio", True), ("thread.name", False)]
)
def test_slow_attribute_is_not_an_incidental_one(key, is_found):
    spans = (
        span(
            n,
            1,
            "GET /",
            start_ms=n * 1000,
            duration_ms=900 if n % 2 else 10,
            kind=SpanKind.SERVER,
            attributes=((key, "ab"[n % 2]),),
        )
        for n in range(1, 41)
    )

    body = _get("findings", of_service("shop", *spans))

    assert [each["subject"] for each in body["findings"]] == [f"{key} = b"] * is_found


@pytest.mark.parametrize(
    ("stall", "last_s", "max_operations"),
    [
        (during(40, 45, cache=9_000), 60, 8),
        (during(46, 55, cache=300), 55, 8),
        (during(40, 45, cache=9_000), 55, 2),
    ],
    ids=["before-a-rollback", "as-slow-and-newest", "in-many-operations"],
)
def test_stall_does_not_hide_or_change_a_regression(
    monkeypatch, stall, last_s, max_operations
):
    monkeypatch.setattr(latency_findings, "MAX_OPERATIONS", max_operations)
    regression = during(15, 55, version="2", own=200)
    groups = traffic(regression, stall, length_s=last_s).resource_spans

    findings = _get("findings", *groups)["findings"]

    [found] = (each for each in findings if each["kind"] == "latency_regression")
    assert found["subject"] == "service.version = 2"
    assert found["evidence"].endswith("spent in api, as self time of GET /books.")
    assert found["count"] == found["affected"] >= 70
