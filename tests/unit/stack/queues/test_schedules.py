"""The periods of scheduled jobs, and when they are overdue."""

import pytest

from kit.stack.queues import Messages, ask, get
from zerostate.stack.otlp import SpanKind


def test_scheduled_jobs_have_their_period_and_their_last_success():
    spans = Messages().flow([1, 50, 70, 900, 1_000, 4_000])
    for number in range(30):
        at_s, fields = number * 3_600 + number % 3, {"kind": SpanKind.INTERNAL}
        spans.add(
            "cron backup", at_s, error="disk is full" if number > 9 else None, **fields
        )
        spans.add("cron report", number * 60, **fields)
        spans.add("web GET /health", number * 60)

    jobs = ask(spans, 105_000, lambda analyses: get(analyses, "schedules"))["jobs"]

    assert [
        (e["operation"], round(e["periodNano"] / 6e10), e["overdue"]) for e in jobs
    ] == [
        ("backup", 60, False),
        ("report", 1, True),
    ]
    last, success = (
        int(jobs[0][e]["timeUnixNano"]) for e in ("lastRun", "lastSuccess")
    )
    assert round((last - success) / 3.6e12) == 20


@pytest.mark.parametrize(
    ("hour", "last_hour", "is_overdue"),
    [(20, 17, False), (24 + 20, 24 + 17, False), (24 + 15, 24 + 12, True)],
    ids=["first night", "second night", "stopped at noon"],
)
def test_job_is_not_overdue_in_its_nightly_pause(hour, last_hour, is_overdue):
    spans = Messages()
    for at_s in range(0, (24 + last_hour) * 3_600 + 1, 1_800):
        if 8 <= at_s % 86_400 / 3_600 <= 17:
            spans.add("cron sync", at_s, kind=SpanKind.INTERNAL)

    body = ask(spans, (24 + hour) * 3_600, lambda each: get(each, "schedules"))

    assert [each["overdue"] for each in body["jobs"]] == [is_overdue]


def test_job_is_not_overdue_while_its_first_run_after_a_pause_lasts():
    spans = Messages()
    for at_s in range(0, 2 * 86_400, 1_800):
        if 8 <= at_s % 86_400 / 3_600 <= 17:
            spans.add("cron sync", at_s, 200, kind=SpanKind.INTERNAL)

    def is_overdue(late_s):
        body = ask(spans, 56 * 3_600 + late_s, lambda each: get(each, "schedules"))
        return body["jobs"][0]["overdue"]

    assert (is_overdue(120), is_overdue(1_200)) == (False, True)
