"""Which failures a later success attributes to their executor."""

from types import SimpleNamespace

import pytest

from zerostate.errors import WorkerLostError
from zerostate.execution.manifest import Manifest
from zerostate.node.storage.history import ExecutorHistory
from zerostate.node.task.reported_failures import ReportedFailures, Work


@pytest.mark.parametrize(
    ("failed", "named"), [(["bob"], ["bob"]), (["bob", "carol"], [])]
)
async def test_failure_is_refuted_unless_two_executors_report_it(failed, named):
    manifest = Manifest.model_validate(
        {
            "name": "t",
            "version": "1",
            "module_sha256": "0" * 64,
            "price": {"base": 1, "per_gigafuel": 0, "max_total": 1},
        }
    )
    work = Work(SimpleNamespace(manifest=manifest, input_sha256=bytes(32)), 60)
    failures = ReportedFailures(ExecutorHistory())
    for executor in failed:
        failures.add(work, executor, WorkerLostError("killed"))

    assert [each.executor for each in failures.refute(work, "dave")] == named
