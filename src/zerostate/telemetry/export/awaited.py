"""A destination whose receiver does not exist yet, and may never start.

Its batches wait in memory. Until the receiver is found, nothing waits for them, and their
loss is not reported.
"""

import os
from collections.abc import Callable
from dataclasses import dataclass, replace
from time import monotonic
from typing import Final, final
from urllib.parse import urlsplit

from zerostate.telemetry.export.batch import Outcome, RetryableFailure, Transport
from zerostate.telemetry.export.transports.otlp_http import HttpTarget
from zerostate.telemetry.runtime import native

SEARCH_INTERVAL_S: Final = 2.0
"""A refused connection costs little, and a shorter script never searches."""


@final
class AwaitedReceiver:
    """The search for a receiver, which all pipelines of a process share.

    Args:
        find: Returns the receiver's base URL, or an empty string.
        searched_s: The monotonic time of the last search.
    """

    def __init__(self, find: Callable[[], str], searched_s: float) -> None:
        self.url = ""
        self._find, self._searched_s = find, searched_s
        self._renew_lock()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._renew_lock)

    def _renew_lock(self) -> None:
        self._lock = native.new_lock()

    def search(self) -> bool:
        """Search if that is due, and return whether the receiver has been found. Blocks."""
        with self._lock:
            if not self.url and monotonic() >= self._searched_s + SEARCH_INTERVAL_S:
                self.url = self._find()
                self._searched_s = monotonic()
        return bool(self.url)


@dataclass(frozen=True, slots=True)
class AwaitedTarget:
    """The target `template`, but at the address of `receiver`."""

    template: HttpTarget
    receiver: AwaitedReceiver

    @property
    def component_type(self) -> str:
        return self.template.component_type

    @property
    def server(self) -> tuple[str, int]:
        return "", 0

    def open(self) -> Transport:
        if not self.receiver.url:
            return _Absent()
        url = self.receiver.url + urlsplit(self.template.url).path
        return replace(self.template, url=url).open()


@final
class _Absent:
    def prepare(self, payload: bytes) -> bytes:
        return payload

    def send(self, body: bytes, timeout_s: float) -> Outcome:  # noqa: ARG002  # the protocol
        return RetryableFailure("connection", "no receiver has been found")

    def abort(self) -> None:
        """Do nothing, because there is no connection."""

    close = detach_after_fork = abort
