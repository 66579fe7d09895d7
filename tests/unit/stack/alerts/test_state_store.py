"""The book shows of its notices only what a restart would show, too."""

import sqlite3
from contextlib import closing

import pytest

from zerostate.stack.alerts.evaluation import Notice
from zerostate.stack.alerts.state_store import Book

NOTICE = Notice("firing", {"alertname": "Failures"}, {}, starts_ns=1)


@pytest.fixture
def watched(tmp_path, monkeypatch):
    """Yield a book, and how many notices it shows while each commit is under way."""
    connections = []
    connect = sqlite3.connect

    def connect_and_keep(*arguments, **options):
        connections.append(connect(*arguments, **options))
        return connections[-1]

    monkeypatch.setattr(sqlite3, "connect", connect_and_keep)
    with closing(Book(tmp_path)) as book:
        shown = []

        def look(statement):
            if statement == "commit":
                shown.append(len(book.notices))

        connections[0].set_trace_callback(look)
        yield book, shown


def test_a_notice_is_not_sent_before_it_is_on_disk(watched):
    book, shown = watched

    book.record("rule", {}, [NOTICE])

    assert (shown, len(book.notices)) == ([0], 1)


def test_a_notice_waits_until_its_confirmation_is_on_disk(watched):
    book, shown = watched
    book.record("rule", {}, [NOTICE])
    shown.clear()

    book.confirm(*book.notices)

    assert (shown, len(book.notices)) == ([1], 0)
