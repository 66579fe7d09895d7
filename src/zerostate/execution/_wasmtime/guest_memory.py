"""Host access to a module's linear memory."""

import ctypes
from typing import final

from zerostate.execution._wasmtime.errnos import FAULT, ILSEQ, WasiError
from zerostate.execution._wasmtime.memory import MemoryLedger


class RevokedError(Exception):
    """The module's memory was revoked because its deadline passed."""


@final
class GuestMemory:
    """Bounds-checked access to linear memory; addresses and lengths are untrusted."""

    def __init__(self, ledger: MemoryLedger) -> None:
        self._ledger = ledger

    def check_not_revoked(self) -> None:
        """Raise `RevokedError` if the memory has been revoked."""
        if self._ledger.is_revoked:
            raise RevokedError

    def check(self, start: int, count: int) -> None:
        """Fail with ``FAULT`` unless `count` bytes at `start` are in bounds."""
        if start + count > self._ledger.size_bytes:
            raise WasiError(FAULT)

    def read(self, start: int, count: int) -> bytes:
        with self._ledger.in_use:
            self.check(start, count)
            return ctypes.string_at(self._ledger.address + start, count)

    def read_text(self, start: int, count: int) -> str:
        """Read a UTF-8 string, or fail with ``ILSEQ``."""
        try:
            return self.read(start, count).decode()
        except UnicodeDecodeError as exc:
            raise WasiError(ILSEQ) from exc

    def write(self, start: int, data: bytes) -> None:
        """Copy `data` to `start`; nothing is copied if the range is out of bounds."""
        with self._ledger.in_use:
            self.check(start, len(data))
            ctypes.memmove(self._ledger.address + start, data, len(data))
