"""Answers that are not complete say so, in the fields that Tempo has for it."""

PARTIAL = {"completedJobs": 0, "totalJobs": 1}


def test_a_search_that_ran_out_of_time_has_unfinished_jobs(ask_late):
    answer = ask_late("/api/search", q="{ status = error }")

    assert len(answer["traces"]) == 1
    assert answer["metrics"] == PARTIAL


def test_metrics_that_ran_out_of_time_say_what_is_missing(ask_late):
    for path in ("/api/metrics/query_range", "/api/metrics/query"):
        answer = ask_late(path, q="{ } | rate()")

        assert answer["status"] == "PARTIAL"
        assert "the first steps are missing" in answer["message"]


def test_lists_of_values_tell_it_too(ask_late):
    for tag in ("v2/search/tag/span.user", "search/tag/user"):
        assert ask_late(f"/api/{tag}/values")["metrics"] == PARTIAL
