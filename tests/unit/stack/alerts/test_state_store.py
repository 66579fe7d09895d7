"""The in-memory notification queue changes only after the change is committed."""

import sqlite3
from contextlib import closing

import pytest

from zerostate.stack.alerts.evaluation import Notice
from zerostate.stack.alerts.state_store import Book

NOTICE = Notice("firing", {"alertname": "Failures"}, {}, starts_ns=1)


@pytest.fixture
def traced_store(tmp_path, monkeypatch):
    """Yield a state store and a list of its queue length at each commit."""
    connections = []
    connect = sqlite3.connect

    def recording_connect(*arguments, **options):
        connections.append(connect(*arguments, **options))
        return connections[-1]

    monkeypatch.setattr(sqlite3, "connect", recording_connect)
    with closing(Book(tmp_path)) as book:
        queue_lengths = []

        def on_statement(statement):
            if statement == "commit":
                queue_lengths.append(len(book.notices))

        connections[0].set_trace_callback(on_statement)
        yield book, queue_lengths


def test_notification_is_queued_only_after_commit(traced_store):
    book, queue_lengths = traced_store

    book.record("rule", {}, [NOTICE])

    assert (queue_lengths, len(book.notices)) == ([0], 1)


def test_notification_is_dequeued_only_after_commit(traced_store):
    book, queue_lengths = traced_store
    book.record("rule", {}, [NOTICE])
    queue_lengths.clear()

    book.confirm(*book.notices)

    assert (queue_lengths, len(book.notices)) == ([1], 0)
