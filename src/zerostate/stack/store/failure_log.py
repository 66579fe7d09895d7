"""Failures that go on: told to the log when they begin and when they end."""

import logging
from typing import Final, final

from zerostate.errors import StoreError

_log: Final = logging.getLogger(__name__)


@final
class Trouble:
    """Something that may fail again and again, until somebody makes room on the disk."""

    def __init__(self, what: str) -> None:
        """Name what may fail, as the beginning of a message."""
        self.error: StoreError | None = None
        """The last failure; None while all is well."""

        self._what = what

    def met(self, error: StoreError) -> None:
        """Remember a failure; warn if it is the first."""
        if self.error is None:
            _log.warning("%s fails: %s; trying again", self._what, error)
        self.error = error

    def over(self) -> None:
        """Remember a success; say so if it is the first."""
        if self.error is not None:
            _log.warning("%s works again", self._what)
        self.error = None
