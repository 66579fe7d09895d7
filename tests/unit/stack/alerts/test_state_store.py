"""The in-memory notification queue changes only after the change is committed."""

import sqlite3
from contextlib import closing

import pytest

from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.alerts.notifications import Delivery, Notification
from zerostate.stack.alerts.state_store import AlertStateStore

NOTIFICATION = Notification("firing", {"alertname": "Failures"}, {}, starts_ns=1)


@pytest.fixture
def traced_store(tmp_path, monkeypatch):
    """Yield a state store and a list of its queue length at each commit."""
    connections = []
    connect = sqlite3.connect

    def recording_connect(*arguments, **options):
        connections.append(connect(*arguments, **options))
        return connections[-1]

    monkeypatch.setattr(sqlite3, "connect", recording_connect)
    with closing(AlertStateStore(tmp_path)) as state_store:
        queue_lengths = []

        def on_statement(statement):
            if statement == "COMMIT":
                queue_lengths.append(len(state_store.notifications))

        connections[0].set_trace_callback(on_statement)
        yield state_store, queue_lengths


def test_notification_is_queued_only_after_commit(traced_store):
    state_store, queue_lengths = traced_store

    state_store.record("rule", {}, [NOTIFICATION])

    assert (queue_lengths, len(state_store.notifications)) == ([0], 1)


def test_notification_is_dequeued_only_after_commit(traced_store):
    state_store, queue_lengths = traced_store
    state_store.record("rule", {}, [NOTIFICATION])
    queue_lengths.clear()

    state_store.acknowledge(*state_store.notifications)

    assert (queue_lengths, len(state_store.notifications)) == ([1], 0)


def test_existing_state_file_is_locked_while_open(tmp_path):
    AlertStateStore(tmp_path).close()
    with (
        closing(AlertStateStore(tmp_path)),
        pytest.raises(StoreUnavailableError, match="locked"),
    ):
        AlertStateStore(tmp_path)


def test_newer_format_is_rejected_unchanged(tmp_path):
    path = tmp_path / "alerts.db"
    with closing(sqlite3.connect(path)) as db:
        db.execute("pragma user_version=4")
    before = path.read_bytes()
    with pytest.raises(StoreCorruptError, match=r"newer version.*upgrade zerostate"):
        AlertStateStore(tmp_path)
    assert path.read_bytes() == before


def test_overflow_removes_the_deliveries_of_dropped_notifications(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(f"{AlertStateStore.__module__}.MAX_QUEUED_NOTIFICATIONS", 2)
    with closing(AlertStateStore(tmp_path)) as state:
        for number in range(1, 10):
            state.record("rule", {}, [NOTIFICATION])
            state.settle([Delivery(number, "a", "a", "", "opened", 1, 1, "")])
    with closing(AlertStateStore(tmp_path)) as state:
        assert [number for number, _ in state.deliveries] == [7, 8, 9]
        assert list(state.notifications) == [7, 8, 9]


def test_numbers_of_listed_deliveries_are_not_reused_after_a_restart(tmp_path):
    with closing(AlertStateStore(tmp_path)) as state:
        state.record("rule", {}, [NOTIFICATION])
        state.settle([Delivery(1, "a", "a", "incident", "opened", 1, 1, "")])
        state.acknowledge(1)
    with closing(AlertStateStore(tmp_path)) as state:
        state.record("rule", {}, [NOTIFICATION])
        assert list(state.notifications) == [2]
