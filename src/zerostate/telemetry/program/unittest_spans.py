"""One trace per test of a `unittest` runner, such as Django's, in a recorded run."""

import functools
import os
import re
from typing import Any, Final

from opentelemetry import trace
from opentelemetry.context import Context, attach, get_current

from zerostate.telemetry.profiling.code_hash import application_hash, hash_attributes
from zerostate.telemetry.runtime.import_hooks import when_imported

_STATUS: Final = "test.case.result.status"
_EXCEPTION_LINE: Final = re.compile(r"(?m)^[\w.]+(?:Error|Exception)\b.*")


def trace_unittest() -> None:
    when_imported("unittest.case", _wrap)


def _wrap(module: Any) -> None:  # noqa: ANN401  # `unittest.case`
    initialise, run = module.TestCase.__init__, module.TestCase.run

    @functools.wraps(initialise)
    def loaded(self: object, *args: object, **options: object) -> None:
        # Cached now, because ``setUpClass`` may mock `subprocess` or change the directory.
        application_hash()
        initialise(self, *args, **options)

    @functools.wraps(run)
    def traced(self: Any, result: Any = None) -> object:  # noqa: ANN401  # any runner's
        # pytest runs these tests too, and our plugin traces them.
        if "PYTEST_CURRENT_TEST" in os.environ:
            return run(self, result)
        failed_before, skipped_before = _outcome_counts(result)
        method = getattr(self, getattr(self, "_testMethodName", ""), None)
        attributes = {"test.case.name": self.id(), **hash_attributes(method)}
        with trace.get_tracer("zerostate.run").start_as_current_span(
            self.id(), Context(), attributes=attributes
        ) as span:
            # An asynchronous test runs in a context that was copied when it was loaded.
            if (own := getattr(self, "_asyncioTestContext", None)) is not None:
                own.run(attach, get_current())
            returned = run(self, result)
            failed, skipped = _outcome_counts(result)
            span.set_attribute(
                _STATUS, "skipped" if skipped > skipped_before else "pass"
            )
            if failed > failed_before:
                span.set_attribute(_STATUS, "fail")
                span.set_status(trace.StatusCode.ERROR, _failure_line(self, result))
            return returned

    module.TestCase.__init__, module.TestCase.run = loaded, traced


def _failure_line(test: object, result: object) -> str:
    """Return the exception of a test, as its runner has formatted it."""
    for name in ("failures", "errors"):
        match getattr(result, name, None):
            case [*_, (failed, str(text))] if failed is test:
                if lines := _EXCEPTION_LINE.findall(text):
                    return str(lines[-1])
    return "the test failed"


def _outcome_counts(result: object) -> tuple[int, int]:
    """Return the failures and skips that a runner has recorded so far."""

    def items(name: str) -> list[Any]:
        value = getattr(result, name, None)
        return value if type(value) is list else []

    # The workers of Django's parallel runner keep only a list of events.
    events = [event[0] for event in items("events") if type(event) is tuple]
    failed = sum(name in {"addError", "addFailure", "addSubTest"} for name in events)
    failed += len(items("errors")) + len(items("failures"))
    return failed, len(items("skipped")) + events.count("addSkip")
