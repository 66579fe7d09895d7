"""Tests of workers that have no requests, and only log their failures."""

import pytest

from kit.stack.incidents import briefs
from kit.stack.recording import MYSQL, Recording, records
from zerostate.stack.otlp import SpanKind


@pytest.mark.parametrize("has_parent", [True, False])
@pytest.mark.parametrize(
    ("logged_s", "expected"),
    [
        (range(300, 400, 4), [("worker", "recovered", 300, 396, 0, 0)]),
        (range(0, 600, 4), []),
    ],
    ids=["new", "standing"],
)
def test_new_error_of_a_polling_worker_is_an_incident(logged_s, expected, has_parent):
    spans = Recording()
    process = spans.add("worker main", 0, kind=SpanKind.INTERNAL, is_exported=False)
    spans.serve(
        "worker SELECT",
        [number / 8 for number in range(4_800)],
        parent=process if has_parent else None,
        kind=SpanKind.CLIENT,
        facts=MYSQL,
    )

    found = spans.incidents(600, logs=[records("login failed", logged_s, "worker")])

    assert briefs(found) == expected


@pytest.mark.parametrize(
    ("logged_s", "count"),
    [(range(900, 1_020, 2), 1), (range(0, 1_500, 2), 0)],
    ids=["new", "standing"],
)
def test_new_error_is_an_incident_although_few_spans_are_kept(logged_s, count):
    spans = Recording().serve("worker send", range(0, 1_500, 150))

    found = spans.incidents(1_500, logs=[records("login failed", logged_s, "worker")])

    assert len(found) == count
