"""The schedule and the labels of the laboratory of real applications."""

import importlib
from itertools import pairwise

import pytest


@pytest.fixture
def load():
    return lambda name: importlib.import_module(f"benchmarks.accuracy.{name}")


@pytest.fixture
def label(load):
    """Label one request per second, around a fault from 100 s to 200 s."""
    labels = load("real_applications.labels")
    fault = labels.Event("lock", 100, 200, labels.Label("A lock.", "postgres", "lock"))

    def label_results(failed=(), slow=()):
        results = [
            labels.Result(
                "GET /", time_s, 2 if time_s in slow else 0.1, time_s in failed
            )
            for time_s in range(600)
        ]
        return labels.label_events([fault], results)

    return label_results


def test_plan_depends_only_on_seed(load):
    plan = load("real_applications.schedule").plan

    assert plan("abcde", 5, seed=1) == plan("abcde", 5, seed=1)
    assert plan("abcde", 5, seed=1) != plan("abcde", 5, seed=2)


def test_plan_alternates_harmless_events_and_faults_without_overlap(load):
    harmless = load("real_applications.faults").HARMLESS_EVENTS

    steps = load("real_applications.schedule").plan("abcde", 12, seed=1)

    assert len(steps) == 24
    assert {step.kind for step in steps[::2]} == set(harmless)
    assert sorted(step.kind for step in steps[1:10:2]) == list("abcde")
    for earlier, later in pairwise(steps):
        assert earlier.offset_s + earlier.duration_s < later.offset_s


def test_applications_have_known_faults_and_applicable_edits(load):
    for name in load("record_application").APPLICATIONS:
        application = load(f"real_applications.{name}.definition").APPLICATION

        assert set(application.faults) <= set(load("real_applications.faults").FAULTS)
        for edit in filter(None, (application.failing_edit, application.slow_edit)):
            source = (application.source_dir / "site" / edit.file).read_text()
            assert source.count(edit.old) == 1


def test_incident_lasts_from_first_affected_request_until_queue_drains(label):
    [incident] = label(slow=range(130, 220))["incidents"]

    assert (incident["earliest"], incident["start"], incident["end"]) == (100, 130, 221)


@pytest.mark.parametrize("failed", [(), range(0, 600, 15)], ids=["none", "as usual"])
def test_fault_without_unusual_failures_is_not_an_incident(label, failed):
    assert label(failed=failed)["incidents"] == []


def test_disturbance_without_fault_is_accidental(label):
    [event] = label(failed=range(100, 200), slow=range(400, 410))["benign"]

    assert (event["start"], event["end"]) == (400, 411)
    assert event["description"].startswith("accidental")


def test_label_counts_failures_without_probes_and_rejections(load):
    labels = load("real_applications.labels")
    fault = labels.Event("lock", 100, 200, labels.Label("A lock.", "postgres", "lock"))
    results = [labels.Result("GET /", at_s, 0.1, False, 200) for at_s in range(99)]
    results += [labels.Result("GET /", at_s, 2, True, 502) for at_s in range(99, 109)]
    results += [
        labels.Result("GET /", 150, 0.1, True, 401),
        labels.Result("GET /health", 150, 0.1, True, 502, is_probe=True),
    ]

    [incident] = labels.label_events([fault], results)["incidents"]

    assert incident["failed"] == 10
