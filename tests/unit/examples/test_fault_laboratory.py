"""The fault laboratory's plans, Git releases and recordings, and the client of incidents."""

import importlib
import io
import json
import os
import re
import runpy
from pathlib import Path
from unittest.mock import Mock

import pytest

_ROOT = Path(__file__).parents[3]


@pytest.fixture
def load(monkeypatch):
    monkeypatch.syspath_prepend(_ROOT / "examples/shop")
    return importlib.import_module


def test_plan_of_a_seed_is_stable(load):
    events = load("faults").plan(1001, 2)

    assert [(event.kind, event.target) for event in events] == [
        ("harmless_deployment", "orders"),
        ("more_calls", "payments"),
        ("harmless_deployment", "orders"),
        ("exhausted_pool", "orders"),
    ]


def test_plan_reasons_has_each_fault_once_after_a_benign_event(load):
    reason_faults = load("reason_faults")

    kinds = [event.kind for event in reason_faults.plan_reasons(7, 6)]

    assert sorted(kinds[1::2]) == sorted(reason_faults.REASON_FAULTS)
    assert set(kinds[::2]) <= set(load("faults").BENIGN_EVENTS)
    assert all(hasattr(reason_faults.ReasonInjector, kind) for kind in kinds)


@pytest.mark.parametrize(
    ("kind", "with_reason", "without_reason"),
    [
        ("heap_leak", "Garbage collection stalled payments.", "payments was slow."),
        ("deadlock", "40 threads of payments were blocked.", "Requests hung."),
        ("connection_leak", "The connection pool was exhausted.", "ConnectionError"),
        ("slow_commit", "catalog.py:14 became slower.", "orders 1a2b3c4 was slow."),
    ],
)
def test_reason_pattern_rejects_a_summary_of_symptoms(
    load, kind, with_reason, without_reason
):
    pattern = load("reason_faults").REASON_PATTERNS[kind]

    assert re.search(pattern, with_reason)
    assert not re.search(pattern, without_reason, re.IGNORECASE)


def test_slow_commit_is_a_new_revision_with_the_same_results(load, tmp_path):
    reason_faults = load("reason_faults")
    repository = load("repository").Repository(tmp_path)

    revision = repository.change(
        "2", "catalog.py", reason_faults.FAST_CODE, reason_faults.SLOW_CODE
    )

    fast, slow = (repository.checkout(version) / "catalog.py" for version in "12")
    assert re.fullmatch("[0-9a-f]{40}", revision)
    assert reason_faults.SLOW_CODE in slow.read_text()
    assert reason_faults.SLOW_CODE not in fast.read_text()
    for path in (fast, slow):
        assert runpy.run_path(path)["without_duplicates"]([3, 1, 3, 2]) == [3, 1, 2]


def test_repository_rejects_a_change_of_missing_code(load, tmp_path):
    repository = load("repository").Repository(tmp_path)

    with pytest.raises(load("install").ShopError, match="'no such code'"):
        repository.change("2", "catalog.py", "no such code", "")


def test_write_arrivals_lists_the_times_of_each_file(load, tmp_path):
    capture_dir = tmp_path / "capture"
    capture_dir.mkdir()
    for arrival_s, signal in enumerate(("traces", "metrics", "logs"), 1):
        file = capture_dir / f"{arrival_s:06}.{signal}"
        file.touch()
        os.utime(file, (arrival_s, arrival_s))

    labels = load("laboratory").write_arrivals(capture_dir, tmp_path)

    assert json.loads((tmp_path / labels["arrivals"]).read_text()) == {
        labels["traces"][0]: [1, 3],
        labels["metrics"][0]: [2],
    }


@pytest.mark.parametrize(("checkout_status", "expected"), [(200, 1), (502, 3)])
def test_count_failures_includes_gift_cards_only_if_checkouts_fail(
    load, checkout_status, expected
):
    traffic = load("traffic")
    requests = [
        (90, "/orders", 500),
        (99, "/orders", 0),
        (110, "/products/32", 404),
        (120, "/checkout?sku=giftcard", 502),
        (130, "/checkout?sku=mug", checkout_status),
        (201, "/orders", 500),
    ]
    outcomes = [
        traffic.Outcome(at_s, "GET", path, "acme", status, duration_ms=2000)
        for at_s, path, status in requests
    ]

    assert traffic.count_failures(outcomes, 100, 200) == expected


def test_plan_queue_faults_has_each_fault_once(load):
    queue_faults = load("queue_faults")

    kinds = [event.kind for event in queue_faults.plan_queue_faults(7, 6)]

    assert sorted(kinds[1::2]) == sorted(queue_faults.QUEUE_FAULTS)
    assert all(hasattr(queue_faults.QueueInjector, kind) for kind in kinds)


@pytest.fixture
def cluster(load, tmp_path):
    """A cluster with two workers, none of whose processes has been started."""
    directories = tmp_path, tmp_path, "http://stack.invalid", tmp_path
    cluster = load("queue_cluster").QueueCluster(*directories)
    cluster.active |= {"mailer": ["mailer-1", "mailer-2"], "orders": ["orders-3"]}
    cluster.configure(["mailer-1"], instance_id="2c798ca6-567c-4942-87af-ae9e00d7db03")
    return cluster


@pytest.mark.parametrize(
    ("kind", "target", "stopped", "cause", "reason"),
    [
        (
            "stopped_consumer",
            "killed",
            ["mailer-1", "mailer-2"],
            "mailer",
            "it consumed nothing",
        ),
        (
            "stopped_consumer",
            "paused",
            ["mailer-1", "mailer-2"],
            "mailer",
            "it consumed nothing",
        ),
        ("frozen_worker", "mailer", ["mailer-1"], "mailer", "instance 2c798ca6-567c"),
        ("slow_job", "build_statement", [], "mailer", "run/build_statement"),
        ("failing_job", "send_receipt", [], "mailer", "TemplateError"),
        ("retried_message", "send_receipt", [], "mailer", "was retried"),
        (
            "dead_broker",
            "broker",
            ["broker"],
            "The message broker",
            "Connection refused",
        ),
    ],
)
def test_queue_fault_is_undone_and_labelled(
    load, cluster, monkeypatch, *, kind, target, stopped, cause, reason
):
    monkeypatch.setattr("time.sleep", Mock())
    for method in ("kill", "revive", "send_signal"):
        setattr(cluster, method, Mock())
    cluster.queue_length = Mock(return_value=0)
    injector = load("queue_faults").QueueInjector(cluster, Mock())

    injector.inject(load("faults").Event(kind, target, 0.5, duration_s=0, quiet_s=0))

    calls = cluster.kill.mock_calls + cluster.revive.mock_calls
    assert [e.args[0] for e in calls or cluster.send_signal.mock_calls] == stopped * 2
    [label] = injector.labels["incidents"]
    assert re.search(label["cause"], cause)
    assert not re.search(label["cause"], f"redis://127.0.0.1:{cluster.ports['redis']}")
    assert re.search(label["reason"], reason)
    assert not re.search(label["reason"], "mailer-2 was slow: messages waited 30 s.")


def test_label_adds_the_jobs_that_never_succeeded_to_the_failed_requests(
    load, cluster, tmp_path
):
    (tmp_path / "ledger").write_text(
        "90 earlier started\n"
        "110 retried started\n120 retried started\n"
        "130 delayed started\n250 delayed succeeded\n"
        "140 failed started\n"
        "210 later started\n"
    )
    injector = load("queue_faults").QueueInjector(cluster, Mock())
    label = {"start": 100, "end": 200}
    injector.labels["incidents"].append(label)

    injector.count_losses([load("traffic").Outcome(150, "GET", "/", "acme", 502, 1)])

    assert (label["lost_jobs"], label["failed"]) == (2, 3)


def test_sampling_configures_the_sdks_and_enables_metrics(load, tmp_path, monkeypatch):
    monkeypatch.setattr("subprocess.Popen", popen := Mock())
    monkeypatch.setattr("os.nice", lambda _: 0)
    cluster = load("cluster").Cluster(
        tmp_path, tmp_path, "http://stack.invalid", tmp_path
    )

    cluster.launch("storefront-1")
    cluster.sample(0.25)
    cluster.launch("storefront-2")

    complete, sampled = (call.kwargs["env"] for call in popen.call_args_list)
    assert "OTEL_TRACES_SAMPLER" not in complete
    assert complete["OTEL_METRICS_EXPORTER"] == "none"
    assert sampled["OTEL_TRACES_SAMPLER"] == "parentbased_traceidratio"
    assert sampled["OTEL_TRACES_SAMPLER_ARG"] == "0.25"
    assert sampled["OTEL_METRICS_EXPORTER"] == "otlp"


def _respond_with(monkeypatch, *results):
    responses = (io.StringIO(json.dumps(result)) for result in results)
    monkeypatch.setattr("urllib.request.urlopen", lambda *_, **__: next(responses))


def test_evaluated_incidents_skips_lagging_responses(load, monkeypatch):
    api = load("benchmarks.support.incident_api")
    monkeypatch.setattr(api, "LAG_BACKOFF_S", 0)
    _respond_with(
        monkeypatch,
        {"state": "lagging", "incidents": []},
        {"state": "current", "incidents": [{"id": "1"}]},
    )

    assert api.evaluated_incidents("unused") == [{"id": "1"}]


def test_evaluated_incidents_fails_if_lag_outlasts_timeout(load, monkeypatch):
    api = load("benchmarks.support.incident_api")
    _respond_with(monkeypatch, {"state": "lagging", "incidents": []})

    with pytest.raises(SystemExit, match="still lags"):
        api.evaluated_incidents("unused", timeout_s=0)
