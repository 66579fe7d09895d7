"""Live evaluation and backtests of rules over a store, which must agree."""

import asyncio
from dataclasses import replace
from datetime import datetime

import pytest
from starlette.applications import Starlette

from kit.stack.alerts import Stack
from kit.stack.client import AppClient
from kit.stack.memory_store import MemoryStore
from kit.stack.recording import http
from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.stack.api.native.alerts import AlertsApi
from zerostate.stack.otlp import SpanKind

_MINUTE_MS = 60_000
_SILENT = "{ } | count_over_time() by (name) < 1"


def _every_minute(name, minutes, **fields):
    return [
        span(
            int.from_bytes(name.encode()),
            minute + 1,
            name,
            start_ms=minute * _MINUTE_MS,
            **fields,
        )
        for minute in minutes
    ]


def _rules(expr, rule="", group=""):
    return (
        f"groups: [{{name: g, {group} rules: [{{alert: A, expr: '{expr}', {rule}}}]}}]"
    )


def _run(directory, rules, spans, minutes):
    """Return the firing periods as (name, first minute, last minute): live and backtested."""
    store = MemoryStore()
    asyncio.run(store.write(batch(of_service("shop", *spans))))
    stack = Stack(directory, rules, store.reader)
    live = {}
    for minute in minutes:
        stack.clock.advance((T0_NS - stack.clock.wall_ns()) / 1e9 + minute * 60)
        stack.loop.run(stack.alerting.evaluate_due())
        for alerts in stack.alerting.state_store.alerts.values():
            for alert in filter(lambda alert: alert.fired_ns, alerts.values()):
                ended = None if alert.is_active else _minute(alert.since_ns)
                live[alert.labels.get("name"), _minute(alert.fired_ns)] = ended
    stack.close()
    api = AlertsApi(None, store.reader, lambda: 0, stack.clock)
    client = AppClient(Starlette(routes=api.routes()))
    [checked] = client.post("/api/zs/alerts/check?since=48h", content=rules).json()[
        "rules"
    ]
    return [(*key, ended) for key, ended in live.items()], [
        (item["labels"].get("name"), _parse(item["startsAt"]), _parse(item["endsAt"]))
        for item in checked["fired"]
    ]


def _minute(time_ns):
    return (time_ns - T0_NS) / 60e9


def _parse(text):
    return text and _minute(int(datetime.fromisoformat(text).timestamp()) * 10**9)


_GAP = [
    *_every_minute("steady", range(40)),
    *_every_minute("gap", [*range(10), *range(25, 40)]),
    *_every_minute("new", range(30, 40)),
]
_LONG = [span(1, 1, "job", duration_ms=20 * _MINUTE_MS, error=True)]
_SAMPLED = [
    replace(item, trace_state="ot=th:c") for item in _every_minute("a", range(10))
]
_FAILING = [
    *_every_minute("a", range(10)),
    *_every_minute("a", range(10, 40), error=True),
]
_SERVED = {"kind": SpanKind.SERVER}
_UNMARKED = [
    *_every_minute("a", range(10), attributes=tuple(http(200).items()), **_SERVED),
    *_every_minute("a", range(10, 20), attributes=tuple(http(500).items()), **_SERVED),
    *_every_minute("a", range(20, 40), attributes=tuple(http(200).items()), **_SERVED),
    *_every_minute(
        "b", range(40), attributes=tuple(http(404).items()), error=True, **_SERVED
    ),
]
_SUCCESS_RATIO = "({ status != error } | rate() by (name)) / ({ } | rate() by (name))"
_CASES = {
    "failed work without an error status": (
        _rules("{ work:outcome = failed } | count_over_time() by (name) > 0"),
        _UNMARKED,
        [("a", 11, 25)],
    ),
    "silent group": (_rules(_SILENT), _GAP, [("gap", 15, 26)]),
    "silent group with for": (_rules(_SILENT, "for: 3m"), _GAP, [("gap", 18, 26)]),
    "share of total": (
        _rules("({ } | rate() by (name)) / ({ } | rate()) < 0.01"),
        _GAP,
        [("gap", 15, 26)],
    ),
    "interval above range": (
        _rules(_SILENT, "range: 2m", "interval: 7m,"),
        _GAP,
        [("gap", 12, 26)],
    ),
    "interval not dividing range": (
        _rules(_SILENT, group="interval: 2m, query_offset: 90s,"),
        _GAP,
        [("gap", 16, 28)],
    ),
    "empty numerator": (_rules(_SUCCESS_RATIO + " < 0.1"), _FAILING, [("a", 15, None)]),
    "long span": (
        _rules("{ } | max_over_time(duration) > 10m"),
        _LONG,
        [(None, 21, 26)],
    ),
    "sampled": (_rules("{ } | count_over_time() > 16"), _SAMPLED, [(None, 5, 11)]),
    "sampled without weights": (
        _rules("{ } | count_over_time() > 16 with(extrapolate=false)"),
        _SAMPLED,
        [],
    ),
    "rate of new stack": (
        _rules("{ } | rate() < 0.015"),
        _every_minute("a", range(40)),
        [],
    ),
}


@pytest.mark.parametrize(("rules", "spans", "expected"), _CASES.values(), ids=_CASES)
def test_live_evaluation_and_backtest_fire_at_same_times(
    tmp_path, rules, spans, expected
):
    assert _run(tmp_path, rules, spans, range(40)) == (expected, expected)


@pytest.mark.parametrize(
    ("expr", "values"),
    [
        ("{ status = error } | count_over_time() > 2", [2, 1, 0]),
        ("{ status = error } | count_over_time() by (name) > 2", [2, 1, 0]),
        ("({ status = error } | rate()) / ({ } | rate()) > 0.5", [0.4, 0.2, 0]),
        ("{ status = error } | max_over_time(1) > 0", [1, 1, None]),
        (
            '({ status = error } | rate()) / ({ name = "a" } | rate()) > 0.5',
            [1, 1, None],
        ),
    ],
)
@pytest.mark.parametrize("is_restarted", [True, False])
def test_alert_that_may_not_resolve_yet_has_the_current_value(
    tmp_path, expr, values, is_restarted
):
    spans = _every_minute("a", range(10), error=True) + _every_minute(
        "b", range(10, 20)
    )
    store = MemoryStore()
    asyncio.run(store.write(batch(of_service("shop", *spans))))
    fields = "" if is_restarted else "keep_firing_for: 1h"
    stack = Stack(tmp_path, _rules(expr, fields, "query_offset: 0s,"), store.reader)
    shown = []
    for minute in (10, 13, 14, 15):
        stack.clock.advance((T0_NS - stack.clock.wall_ns()) / 1e9 + minute * 60)
        if is_restarted and minute == 13:
            stack.crash()
            stack.start()
        stack.loop.run(stack.alerting.evaluate_due())
        [alerts] = stack.alerting.state_store.alerts.values()
        shown += (each.value for each in alerts.values() if each.is_active)
    stack.close()

    assert shown[1:] == pytest.approx(values)


def test_silent_group_is_loaded_from_store_and_expires_after_a_day(tmp_path):
    spans = _every_minute("gone", [58])
    rules = _rules(_SILENT, group="interval: 1h,")

    live, backtest = _run(tmp_path, rules, spans, range(120, 28 * 60, 60))

    assert live == backtest == [("gone", 120, 26 * 60)]
