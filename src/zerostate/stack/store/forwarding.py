"""Readers that wrap another one."""

from typing import Any

from zerostate.stack.store.contract import Reader


class ForwardingReader:
    """The base class of a `Reader` that replaces some methods of another."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    def __getattr__(self, name: str) -> Any:  # noqa: ANN401  # typed by `Reader`
        return getattr(self._reader, name)
