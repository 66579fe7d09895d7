"""Tests that timed-out queries are marked as partial in Tempo's own fields."""

PARTIAL = {"completedJobs": 0, "totalJobs": 1}


def test_timed_out_search_reports_incomplete_jobs(timed_out_get):
    body = timed_out_get("/api/search", q="{ status = error }")

    assert len(body["traces"]) == 1
    assert body["metrics"] == PARTIAL


def test_timed_out_metrics_query_is_partial(timed_out_get):
    for path in ("/api/metrics/query_range", "/api/metrics/query"):
        body = timed_out_get(path, q="{ } | rate()")

        assert body["status"] == "PARTIAL"
        assert "the earliest steps are missing" in body["message"]


def test_timed_out_tag_values_report_incomplete_jobs(timed_out_get):
    for tag in ("v2/search/tag/span.user", "search/tag/user"):
        assert timed_out_get(f"/api/{tag}/values")["metrics"] == PARTIAL
