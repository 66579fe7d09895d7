"""Backtesting of alerting rules against stored spans."""

import asyncio

from starlette.applications import Starlette

from kit.stack.alerts import Stack
from kit.stack.client import AppClient
from kit.stack.memory_store import MemoryStore
from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.stack.api.native.alerts import AlertsApi
from zerostate.testing import FakeClock

_MINUTE_MS = 60_000
_RULES = """
groups:
  - name: tests
    query_offset: 0s
    rules:
      - alert: Failures
        expr: ({ status = error } | count_over_time()) > 2
        range: 5m
        for: 2m
      - alert: Silence
        expr: "{ } | count_over_time() < 1"
"""


def _check(minutes_with_a_failure, *, now_minute, since="24h", rules=_RULES):
    store = MemoryStore()
    spans = [
        span(number, 1, start_ms=minute * _MINUTE_MS + 1, error=True)
        for number, minute in enumerate(minutes_with_a_failure, 1)
    ]
    asyncio.run(store.write(batch(of_service("shop", *spans))))
    clock = FakeClock(T0_NS)
    clock.advance(now_minute * 60)
    api = AlertsApi(None, store.reader, lambda: T0_NS, clock)
    client = AppClient(Starlette(routes=api.routes()))
    return client.post(f"/api/zs/alerts/check?since={since}", content=rules)


def _minutes(fired):
    return [
        tuple(period[end] and period[end][11:16] for end in ("startsAt", "endsAt"))
        for period in fired
    ]


def test_check_reports_firing_periods_of_each_rule():
    response = _check([*range(10, 16), 2_000], now_minute=2_010, since="48h").json()

    failures, silence = response["rules"]
    # T0 is 08:00. The five-minute window has three or more failures from 08:13 to
    # 08:18.
    assert _minutes(failures["fired"]) == [("08:15", "08:19")]
    assert _minutes(silence["fired"]) == [
        ("08:05", "08:11"),
        ("08:21", "17:21"),
        ("17:26", None),
    ]


def test_firing_period_continues_across_query_chunks():
    around = range(1_490, 1_511)
    response = _check(around, now_minute=1_600, since="1000h").json()

    failures, silence = response["rules"]
    assert _minutes(failures["fired"]) == [("08:55", "09:14")]
    assert _minutes(silence["fired"]) == [("08:05", "08:51"), ("09:16", None)]


def test_rule_fires_before_full_range_is_stored():
    failures, _ = _check(
        [0, 1, 2], now_minute=30, rules=_RULES.replace("5m", "10m")
    ).json()["rules"]

    assert _minutes(failures["fired"]) == [("08:05", "08:11")]


def test_check_reports_widened_interval():
    rules = _RULES.replace("5m", "2h")

    failures, silence = _check([1], now_minute=10, rules=rules).json()["rules"]

    assert failures["widenedIntervalSeconds"] == 120
    assert "widenedIntervalSeconds" not in silence


def test_check_rejects_invalid_rules():
    response = _check([1], now_minute=10, rules="groups: 1")

    assert response.status_code == 400
    assert "line 1: groups: expected a list" in response.json()["error"]["message"]


def test_failing_rule_does_not_affect_others():
    rules = _RULES.replace("count_over_time()) > 2", "rate() by (trace:id)) > 0")
    response = _check([1] * 1_001, now_minute=10, rules=rules).json()

    failures, silence = response["rules"]
    assert "the limit is 1000" in failures["error"]
    assert silence["error"] is None


def test_history_returns_values_and_firing_periods(tmp_path):
    store = MemoryStore()
    spans = [
        span(minute, 1, start_ms=minute * _MINUTE_MS + 1, error=True)
        for minute in range(1, 6)
    ]
    asyncio.run(store.write(batch(of_service("shop", *spans))))
    clock = FakeClock(T0_NS)
    clock.advance(20 * 60)
    stack = Stack(tmp_path, _RULES)
    api = AlertsApi(stack.alerting, store.reader, lambda: T0_NS, clock)
    client = AppClient(Starlette(routes=api.routes()))
    rule = client.get("/api/zs/alerts").json()["rules"][0]
    history = client.get(f"/api/zs/alerts/history?since=1h&rule={rule['id']}").json()
    unknown = client.get("/api/zs/alerts/history?rule=x")
    stack.close()

    assert (rule["comparison"], rule["threshold"]) == (">", 2.0)
    assert [value for _, value in history["points"]] == [4.0, 1.0, 0.0, 0.0]
    assert _minutes(history["fired"]) == [("08:06", "08:09")]
    assert unknown.status_code == 400
