"""A deterministic virtual clock for modules.

Nothing ever sleeps. The clock advances by a fixed step on every read, so that busy-wait
loops terminate, and skips ahead over every wait.
"""

import struct
from collections.abc import Callable
from typing import Final

FIRST_UNIX_NS: Final = 946_684_800 * 1_000_000_000
"""Initial value of the realtime clock: 2000-01-01 UTC."""

FIRST_MONOTONIC_NS: Final = 1_000_000_000
"""Initial value of the monotonic and CPU-time clocks; non-zero because Go requires it."""

UNIX_OFFSET_NS: Final = FIRST_UNIX_NS - FIRST_MONOTONIC_NS
"""Offset of the realtime clock from the monotonic clock."""

STEP_NS: Final = 1_000
"""Clock increment per read."""

LAST_NS: Final = 2**63 - 1 - FIRST_UNIX_NS
"""Maximum monotonic time, chosen so that all clocks fit in a signed 64-bit integer."""

CLOCKS: Final = 4
"""Number of clocks: realtime, monotonic, and process and thread CPU time (both monotonic)."""

SUBSCRIPTION_BYTES: Final = 48

EVENT_BYTES: Final = 32

# WASI preview 1, witx: clockid, eventtype, subclockflags, eventrwflags, errno.
_REALTIME: Final = 0
_CLOCK: Final = 0
FD_READ: Final = 1
FD_WRITE: Final = 2
_ABSOLUTE: Final = 1
_HANGUP: Final = 1
_BADF: Final = 8
_INVAL: Final = 28

_SUBSCRIPTION: Final = struct.Struct("<QB7xI4xQ8xH6x")
_EVENT: Final = struct.Struct("<QHB5xQH6x")

Ready = Callable[[int, int], int | None]
"""Returns how many bytes a descriptor can read (`FD_READ`) or write (`FD_WRITE`)
without blocking, or None if it does not support the operation.
"""


def poll(now_ns: int, subscriptions: bytes, ready: Ready) -> tuple[bytes, int]:
    """Return the events of ``poll_oneoff``, and the monotonic time after it.

    Each descriptor subscription yields an event. If there are none, the clock advances
    to the earliest timer.
    """
    now_ns = min(now_ns + STEP_NS, LAST_NS)
    events: list[bytes] = []
    timers: list[tuple[int, int]] = []
    for userdata, kind, target, timeout_ns, flags in _SUBSCRIPTION.iter_unpack(
        subscriptions
    ):
        if kind == _CLOCK and target < CLOCKS:
            offset_ns = UNIX_OFFSET_NS if target == _REALTIME else 0
            base_ns = -offset_ns if flags & _ABSOLUTE else now_ns
            timers.append((min(base_ns + timeout_ns, LAST_NS), userdata))
        elif kind not in (FD_READ, FD_WRITE):
            events.append(_EVENT.pack(userdata, _INVAL, kind, 0, 0))
        elif (count := ready(target, kind)) is None:
            events.append(_EVENT.pack(userdata, _BADF, kind, 0, 0))
        else:
            event_flags = _HANGUP if count == 0 else 0
            events.append(_EVENT.pack(userdata, 0, kind, count, event_flags))
    if timers and not events:
        now_ns = max(now_ns, min(timers)[0])
    events += [
        _EVENT.pack(userdata, 0, _CLOCK, 0, 0)
        for due_ns, userdata in timers
        if due_ns <= now_ns
    ]
    return b"".join(events), now_ns
