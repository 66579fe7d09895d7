"""The spans of tests that a `unittest` runner executes."""

import unittest
from types import SimpleNamespace
from unittest import mock

from opentelemetry import trace

from zerostate.telemetry.profiling import code_hash
from zerostate.telemetry.program import unittest_spans
from zerostate.testing import SpanRecorder


def test_status_of_a_test_does_not_depend_on_earlier_tests(monkeypatch):
    class Case(unittest.TestCase):
        def fails(self):
            self.fail("wrong total")

        def skips(self):
            self.skipTest("not yet")

        def passes(self):
            pass

    recorder = SpanRecorder()
    monkeypatch.setattr(trace, "get_tracer", recorder.provider.get_tracer)
    monkeypatch.delenv("PYTEST_CURRENT_TEST")
    unittest_spans._wrap(SimpleNamespace(TestCase=Case))

    result = unittest.TestResult()
    for name in ("fails", "skips", "passes", "fails"):
        Case(name).run(result)

    statuses = [span.attributes["test.case.result.status"] for span in recorder.spans]
    assert statuses == ["fail", "skipped", "pass", "fail"]


def test_git_is_not_run_through_the_mocks_of_a_test_class(monkeypatch):
    class Case(unittest.TestCase):
        def passes(self):
            pass

    monkeypatch.delenv("PYTEST_CURRENT_TEST")
    code_hash.application_hash.cache_clear()
    unittest_spans._wrap(SimpleNamespace(TestCase=Case))
    case = Case("passes")

    with mock.patch("subprocess.run") as run:
        case.run(unittest.TestResult())

    run.assert_not_called()
