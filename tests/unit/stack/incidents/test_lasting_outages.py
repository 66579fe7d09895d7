"""Tests that an outage stays visible when it changes, and that late spans are none."""

import asyncio

import pytest

from kit.stack.incidents import body_of, brief, briefs, watched
from kit.stack.logs import log_request, text_record
from kit.stack.recording import Recording, http, records
from kit.stack.spans import T0_NS


def _statuses(web_s, now_s=3_000):
    spans = Recording().serve("web GET /cart", web_s)
    spans.serve("shop GET /item", range(0, now_s, 5))
    return [(each.status, each.start_s) for each in briefs(spans.incidents(now_s))]


@pytest.mark.parametrize("strays_s", [[1_500], range(720, 3_000, 120)])
def test_stray_requests_do_not_end_a_silence(strays_s):
    assert _statuses([*range(0, 600, 2), *strays_s]) == [("ongoing", 598)]


def test_service_that_returns_with_less_traffic_has_recovered():
    found = _statuses([*range(0, 600, 2), *range(1_000, 3_000, 10)])

    assert found == [("recovered", 598)]


@pytest.mark.parametrize(
    ("length_s", "expected"),
    [(40, [("ongoing", 598)]), (600, [("recovered", 598), ("ongoing", 2_598)])],
)
def test_service_that_returns_and_dies_again_is_silent_again(length_s, expected):
    assert (
        _statuses([*range(0, 600, 2), *range(2_000, 2_000 + length_s, 2)]) == expected
    )


@pytest.mark.parametrize(
    ("usual", "later", "status"),
    [(200, 401, "ongoing"), (200, 200, "recovered"), (404, 404, "recovered")],
)
def test_rejections_do_not_end_failures_unless_they_were_usual(usual, later, status):
    spans = Recording().serve("web GET", range(0, 300, 5), facts=http(usual))
    spans.serve("web GET", range(300, 7_000, 5), facts=http(500), error="boom")
    spans.serve("web GET", range(7_000, 7_600, 5), facts=http(later))

    outage, *others = spans.incidents(7_600)

    assert outage["status"] == status
    # New denials are a lockout, which has an incident of its own.
    is_lockout = (usual, later) == (200, 401)
    assert [each["symptom"] for each in others] == ["rejecting"] * is_lockout


@pytest.mark.parametrize("every", [1, 8])
def test_failures_whose_error_changes_are_explained_again(every):
    spans, failures = Recording(), 0
    for number, at in enumerate(range(0, 3_000, 2)):
        is_later = at >= 2_000
        fails = at >= 600 and number % (every if is_later else 8) == 0
        failures += 1 if fails else 0
        text = "refused" if is_later else "deadlock"
        spans.query("web GET", at, error=text if fails else None)

    *earlier, incident = found = spans.incidents(3_000)

    # Rare failures do not date an outage that has another error.
    assert (incident["status"], len(earlier)) == ("ongoing", every == 1)
    assert sum(each["failedRequests"] for each in found) == failures
    assert "failed with refused" in incident["summary"]


def test_noisy_service_does_not_hide_the_new_error_of_another():
    spans = Recording().serve("web GET", range(0, 240, 2))
    noise = (
        text_record("retrying", T0_NS + 180 * 10**9 + n * 10**7, severity_number=17)
        for n in range(3_000, 5_100)
    )
    logs = [records("no disk", range(180, 210)), log_request(*noise, service="noisy")]

    assert [brief(each).cause for each in spans.incidents(240, logs=logs)] == ["web"]


@pytest.mark.parametrize(
    ("name", "every_s", "state"),
    [("prod", 10, "no_data"), ("prod", 200, "current"), ("dev", 10, "current")],
)
def test_other_environment_does_not_hide_that_a_busy_one_stopped(name, every_s, state):
    key = "deployment.environment.name"
    spans = Recording().serve("web GET", range(0, 3_000, every_s), resource={key: name})
    spans.serve("web GET", range(0, 3_300, 10), resource={key: "staging"})

    body = body_of(spans.batch(), now_s=3_300)

    assert body["state"] == state
    assert ("recorded in prod for 5 min" in body["notice"]) is (state == "no_data")


def test_spans_from_the_future_get_a_notice():
    spans = Recording().serve("web GET", range(0, 200, 2))
    spans.serve("api GET", range(3_600, 3_700, 2), error="boom")

    notice = body_of(spans.batch(), now_s=200)["notice"]

    assert notice.startswith("50 spans are dated in the future")


@pytest.mark.parametrize(("last_s", "count"), [(9_999, 0), (500, 1)])
def test_service_whose_spans_are_always_late_is_silent_only_beyond_that(last_s, count):
    late = Recording().serve("web GET /cart", range(0, min(last_s, 900), 2))
    others = Recording()
    others.serve("shop GET /item", range(-9_000, -8_000))  # Its ids then differ.
    others.serve("shop GET /item", range(0, 900, 2))

    async def run():
        async with watched(others.batch(0, 400), late.batch(end_s=220)) as stack:
            assert len(await stack.incidents(400)) == 1
            for now_s in range(450, 900, 50):
                await stack.store.write(others.batch(now_s - 50, now_s))
                await stack.store.write(late.batch(now_s - 230, now_s - 180))
                found = await stack.incidents(now_s)
                assert now_s > 700 or not found
            return found

    assert len(asyncio.run(run())) == count


@pytest.mark.parametrize(
    ("name", "count"), [("Queue/PollTask", 0), ("Queue/GetTask", 1)]
)
def test_long_poll_that_was_always_served_at_once_may_wait(name, count):
    spans = Recording().serve(f"queue {name}", range(0, 600, 5), 0.2)
    spans.serve(f"queue {name}", range(600, 900, 5), 60)

    assert len(spans.incidents(1_000)) == count
