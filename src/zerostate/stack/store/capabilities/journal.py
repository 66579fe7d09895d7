"""The minutes in which a store has gained or lost records, for those who derive data from it."""

from dataclasses import dataclass, field
from threading import Lock
from typing import TYPE_CHECKING, final
from weakref import WeakKeyDictionary

import numpy as np

from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS

if TYPE_CHECKING:
    from collections.abc import Callable


@dataclass(frozen=True, slots=True)
class Events:
    """The minutes of records, by what happened to them.

    Attributes:
        arrived: The time of the earliest new record of each minute, in nanoseconds.
        expired: These may include other minutes.
    """

    arrived: dict[int, int] = field(default_factory=dict)
    deleted: set[int] = field(default_factory=set)
    expired: list[range] = field(default_factory=list)


@final
class Journal:
    """The changes to the records of one signal, kept in memory for each reader. Thread-safe.

    A store reports a change after queries can see it.

    Attributes:
        version: A number that changes with every write and removal.
        flush: Makes the store report the writes that it has yet to decode.
    """

    def __init__(self) -> None:
        self.version = 0
        self.flush: Callable[[], None] = lambda: None
        self._unread = WeakKeyDictionary[object, Events]()
        self._lock = Lock()

    def take(self, reader: object) -> Events | None:
        """Return the events since the reader's last call, or None at its first. Blocks."""
        self.flush()
        with self._lock:
            events = self._unread.get(reader)
            self._unread[reader] = Events()
        return events

    def note_write(self) -> None:
        with self._lock:
            self.version += 1

    def note_arrival(self, times_ns: np.ndarray) -> None:
        earliest_ns = _earliest_ns(times_ns)
        with self._lock:
            for events in self._unread.values():
                for minute, at_ns in earliest_ns.items():
                    events.arrived[minute] = min(
                        at_ns, events.arrived.get(minute, at_ns)
                    )

    def note_deletion(self, times_ns: np.ndarray) -> None:
        with self._lock:
            self.version += 1
            for events in self._unread.values():
                events.deleted.update(_earliest_ns(times_ns))

    def note_expiry(self, first_ns: int, last_ns: int) -> None:
        minutes = range(first_ns // MINUTE_NS, last_ns // MINUTE_NS + 1)
        with self._lock:
            self.version += 1
            for events in self._unread.values():
                events.expired.append(minutes)


def _earliest_ns(times_ns: np.ndarray) -> dict[int, int]:
    ordered_ns = np.sort(times_ns)
    if len(ordered_ns):
        # Most commits lie within one minute, and `unique` has a high fixed cost.
        first_ns, last_ns = int(ordered_ns[0]), int(ordered_ns[-1])
        if first_ns // MINUTE_NS == last_ns // MINUTE_NS:
            return {first_ns // MINUTE_NS: first_ns}
    minutes, firsts = np.unique(ordered_ns // MINUTE_NS, return_index=True)
    return dict(zip(minutes.tolist(), ordered_ns[firsts].tolist(), strict=True))
