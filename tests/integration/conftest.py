"""Traces of real tasks, each recorded once per session."""

import pytest

# Imports are lazy, so that the telemetry library's tests run without the peer's
# dependencies.


def record(directory, *module):
    import trio

    from kit.stack.recorded_task import record_task_trace

    return trio.run(record_task_trace, directory, *module)


@pytest.fixture(scope="session")
def recording(tmp_path_factory):
    """The trace of a task that was run, receipted and paid."""
    recording, report = record(tmp_path_factory.mktemp("recording"))
    assert report.error_code is None, report.error_message
    return recording


@pytest.fixture(scope="session")
def other_recording(tmp_path_factory):
    """The trace of another task between the same peers."""
    recording, report = record(tmp_path_factory.mktemp("recording"))
    assert report.error_code is None, report.error_message
    return recording


@pytest.fixture(scope="session")
def failed_recording(tmp_path_factory):
    """The trace of a task whose module trapped and that was not charged."""
    from kit.node.task_world import TASKS

    module = (TASKS / "trap.wasm").read_bytes()
    recording, report = record(tmp_path_factory.mktemp("recording"), module)
    assert (report.error_code, report.receipt.price) == ("trap", 0)
    return recording
