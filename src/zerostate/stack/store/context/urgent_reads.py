"""A scope for the queries on which notifications depend.

On a slow store, the queries of views hold all query threads until they time out. Urgent
queries have a thread of their own, and more time, because a timeout wastes their work.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

URGENT_TIMEOUT_S: Final = 55.0
"""Just below the minute after which sockets and most proxies give up."""

_is_urgent: Final = ContextVar("urgent", default=False)


@contextmanager
def urgent_reads() -> Iterator[None]:
    """Open the scope. Its queries run one at a time."""
    token = _is_urgent.set(True)
    try:
        yield
    finally:
        _is_urgent.reset(token)


def is_urgent() -> bool:
    return _is_urgent.get()
