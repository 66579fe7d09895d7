"""Traces of real tasks, each recorded once per session."""

import pytest

# Imports are lazy, so that the telemetry library's tests run without the peer's
# dependencies.


def record(directory, *module):
    import trio

    from kit.stack.recorded_task import record_story

    return trio.run(record_story, directory, *module)


@pytest.fixture(scope="session")
def story(tmp_path_factory):
    """The trace of a task that was run, receipted and paid."""
    story, report = record(tmp_path_factory.mktemp("story"))
    assert report.error_code is None, report.error_message
    return story


@pytest.fixture(scope="session")
def other_story(tmp_path_factory):
    """The trace of another task between the same peers."""
    story, report = record(tmp_path_factory.mktemp("story"))
    assert report.error_code is None, report.error_message
    return story


@pytest.fixture(scope="session")
def failed_story(tmp_path_factory):
    """The trace of a task whose module trapped and that was not charged."""
    from kit.node.task_world import TASKS

    module = (TASKS / "trap.wasm").read_bytes()
    story, report = record(tmp_path_factory.mktemp("story"), module)
    assert (report.error_code, report.receipt.price) == ("trap", 0)
    return story
