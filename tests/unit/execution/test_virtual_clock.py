"""``poll_oneoff`` on the virtual clock."""

import struct

import pytest

from zerostate.execution._wasmtime.clock import (
    FD_READ,
    FD_WRITE,
    FIRST_MONOTONIC_NS,
    LAST_NS,
    STEP_NS,
    UNIX_OFFSET_NS,
    poll,
)

REALTIME, MONOTONIC = 0, 1
FOREVER = 2**64 - 1
START_NS = FIRST_MONOTONIC_NS


def run_poll(subscriptions, *, ready=None):
    """Return each event's userdata, errno, type, bytes and flags, and the elapsed time."""
    readiness = ready or {(0, FD_READ): 5, (1, FD_WRITE): 100}
    events, now_ns = poll(START_NS, subscriptions, lambda *key: readiness.get(key))
    return list(struct.iter_unpack("<QHB5xQH6x", events)), now_ns - START_NS


def timer(userdata, timeout_ns, *, clock=MONOTONIC, absolute=False):
    return struct.pack("<QB7xI4xQQH6x", userdata, 0, clock, timeout_ns, 0, absolute)


def stream(userdata, kind, fd):
    return struct.pack("<QB7xI28x", userdata, kind, fd)


def test_poll_advances_to_earliest_timer():
    events, elapsed_ns = run_poll(timer(7, 10**9) + timer(8, 10**6) + timer(9, 10**6))

    assert events == [(8, 0, 0, 0, 0), (9, 0, 0, 0, 0)]
    assert elapsed_ns == 10**6 + STEP_NS


@pytest.mark.parametrize(
    ("clock", "offset_ns"), [(REALTIME, UNIX_OFFSET_NS), (MONOTONIC, 0)]
)
def test_poll_supports_absolute_timers(clock, offset_ns):
    due_ns = START_NS + offset_ns + 10**9

    events, elapsed_ns = run_poll(timer(7, due_ns, clock=clock, absolute=True))

    assert events == [(7, 0, 0, 0, 0)]
    assert elapsed_ns == 10**9


def test_expired_absolute_timer_fires_immediately():
    events, elapsed_ns = run_poll(timer(7, 5, absolute=True))

    assert (len(events), elapsed_ns) == (1, STEP_NS)


def test_ready_streams_return_before_timers():
    events, elapsed_ns = run_poll(stream(1, 1, 0) + stream(2, 2, 1) + timer(3, 10**9))

    assert events == [(1, 0, 1, 5, 0), (2, 0, 2, 100, 0)]
    assert elapsed_ns == STEP_NS


def test_end_of_input_reports_hangup():
    events, _ = run_poll(stream(1, 1, 0), ready={(0, FD_READ): 0})

    assert events == [(1, 0, 1, 0, 1)]


def test_invalid_subscriptions_report_individual_errors():
    events, _ = run_poll(
        stream(1, 1, 9) + stream(2, 2, 0) + stream(3, 7, 0) + timer(4, 1, clock=9)
    )

    assert [(userdata, errno) for userdata, errno, *_ in events] == [
        (1, 8),
        (2, 8),
        (3, 28),
        (4, 28),
    ]


def test_infinite_timeout_is_clamped_to_maximum_time():
    events, elapsed_ns = run_poll(timer(1, FOREVER))

    assert (len(events), elapsed_ns) == (1, LAST_NS - START_NS)
