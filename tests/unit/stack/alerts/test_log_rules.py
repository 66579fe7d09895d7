"""Rules that count log records."""

import json

import pytest
from starlette.applications import Starlette

from kit.stack.alerts import Stack, rules
from kit.stack.client import AppClient
from kit.stack.logs import log_request, text_record
from kit.stack.notifier import WEBHOOK
from kit.stack.shared_duckdb import open_sharing_duckdb
from kit.stack.spans import T0_NS
from zerostate.errors import ConfigError
from zerostate.stack.alerts.notifications import format_time
from zerostate.stack.api.native.alerts import AlertsApi
from zerostate.trace_analysis.reading.example_data import EXAMPLE_ENVIRONMENT


def _file(expr, fields=""):
    rule = f"{{alert: A, expr: '{expr}', range: 2m, {fields}}}"
    group = f"{{name: g, query_offset: 0s, rules: [{rule}]}}"
    return f"{WEBHOOK}notify: []\ngroups: [{group}]"


@pytest.fixture
def stack(tmp_path):
    stack = Stack(tmp_path, _file("log_records < 1"))
    store = open_sharing_duckdb(tmp_path / "store")
    stack.logs = store.logs
    stack.crash()
    stack.clock.advance((T0_NS - stack.clock.wall_ns()) / 1e9)
    yield stack
    stack.loop.run(store.aclose())
    stack.close()


def _log(stack, service="shop", environment="prod", **fields):
    body = {"level": "error", "msg": "disk is full", "user": {"id": 7}} | fields
    record = text_record(json.dumps(body), stack.clock.wall_ns())
    key = "deployment.environment.name"
    record.attributes.add(key=key).value.string_value = environment
    stack.loop.run(stack.logs.write_protobuf(log_request(record, service=service)))


def _evaluate_after(stack, seconds):
    stack.clock.advance(seconds)
    stack.evaluate()
    [evaluation] = stack.alerting.evaluations.values()
    assert not evaluation.error
    return evaluation.value


def test_rule_counts_the_matching_records_and_links_to_them(stack):
    text = _file(
        'log_records{service="shop", severity="ERROR", words=`"is full"`, '
        'exclude="tmp", .user.id="7"} > 1'
    )
    stack.file.write_text(text)
    stack.start(logs=stack.logs)
    stack.clock.advance(180)
    _log(stack)
    _log(stack, level="fatal")
    _log(stack, level="warn")
    _log(stack, service="mail")
    _log(stack, environment=EXAMPLE_ENVIRONMENT)
    _log(stack, msg="full is disk")
    _log(stack, msg="tmp is full")
    _log(stack, user={"id": 8})

    assert [_evaluate_after(stack, 60) for _ in range(3)] == [2, 2, 0]
    fired, resolved = stack.alerting.state_store.notifications.values()
    assert fired.labels == {"alertname": "A", "service": "shop"}
    assert fired.path.startswith(
        "/logs?service=shop&severity=error&words=%22is+full%22&exclude=tmp"
        "&attributes=user.id%3D7&start="
    )
    api = AlertsApi(None, stack.reader, lambda: T0_NS, stack.clock, logs=stack.logs)
    client = AppClient(Starlette(routes=api.routes()))
    [checked] = client.post("/api/zs/alerts/check", content=text).json()["rules"]
    assert [(each["startsAt"], each["endsAt"]) for each in checked["fired"]] == [
        (format_time(fired.starts_ns), format_time(resolved.ends_ns))
    ]


def test_rule_selects_a_service_by_its_qualified_name(stack):
    stack.file.write_text(_file('log_records{service="eu/shop"} > 0'))
    stack.start(logs=stack.logs)
    for namespace in ("eu", "us"):
        _log(stack, **{"service.namespace": namespace})

    assert _evaluate_after(stack, 60) == 1


def test_rule_counts_a_field_named_level_whose_value_is_no_severity(stack):
    stack.file.write_text(_file('log_records{.level="gold"} > 0'))
    stack.start(logs=stack.logs)
    _log(stack, level="gold")

    assert _evaluate_after(stack, 60) == 1


def test_backtest_counts_a_window_that_is_no_multiple_of_the_interval(stack):
    text = _file("log_records > 0").replace("range: 2m", "range: 90s")
    stack.clock.advance(250)
    _log(stack)
    stack.clock.advance(350)
    api = AlertsApi(None, stack.reader, lambda: T0_NS, stack.clock, logs=stack.logs)
    client = AppClient(Starlette(routes=api.routes()))

    [checked] = client.post("/api/zs/alerts/check", content=text).json()["rules"]

    assert [(each["startsAt"], each["endsAt"]) for each in checked["fired"]] == [
        (format_time(T0_NS + 300 * 10**9), format_time(T0_NS + 360 * 10**9))
    ]


def test_lack_of_records_fires_only_in_a_complete_window(stack):
    stack.start(logs=stack.logs)

    assert _evaluate_after(stack, 60) is None
    assert stack.alerting.firing_count() == 0
    assert _evaluate_after(stack, 60) == 0
    assert stack.alerting.firing_count() == 1


@pytest.mark.parametrize(
    ("expr", "fields", "message"),
    [
        ('{ level = "error" } | count_over_time() > 0', "", "log_records{severity="),
        ("log_record > 0", "", "log_records, or a TraceQL"),
        ("rate(log_records) > 0", "", "log_records on its own"),
        ('log_records{level="error"} > 0', "", "filters service, .*severity.*“level”"),
        ('log_records{ .level = "error" } > 0', "", 'write severity="error"'),
        ('log_records{.severity_text="WARNING"} > 0', "", 'write severity="warn"'),
        ('log_records{severity="bad"} > 0', "", "error or fatal"),
        ('log_records{service=~"a.*"} > 0', "", "expected “=”"),
        ('log_records{service=""} > 0', "", "service is empty"),
        ('log_records{words="a", words="b"} > 0', "", "“words” is repeated"),
        (f'log_records{{words="{"a " * 17}"}} > 0', "", "more than 16 words"),
        ("log_records", "", "a comparison"),
        ("log_records > 5m", "", "a number of records"),
        ("log_records > 1 > 2", "", "one comparison"),
        ("log_records > 0", "spans: running", "does not apply to log_records"),
    ],
)
def test_invalid_rule_is_rejected_with_its_remedy(expr, fields, message):
    with pytest.raises(ConfigError, match=message):
        rules(_file(expr, fields))
