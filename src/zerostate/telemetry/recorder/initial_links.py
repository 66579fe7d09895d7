"""Bounded reading of the links passed to ``start_span``."""

from collections.abc import Iterable, Reversible, Sized
from itertools import islice
from typing import Final, Protocol, final

from opentelemetry.trace import Link
from typing_extensions import override

MAX_LINKS_READ: Final = 1024
"""Maximum number of links inspected at span start, unless the link limit is higher.

Bounds the time that the caller is blocked.
"""


class _SizedReversible(Sized, Reversible[object], Protocol):
    """A sized, reversible collection, such as any sequence."""


@final
class InitialLinks(list[Link]):
    """The links passed to ``start_span``, oldest first."""

    __slots__ = ("unread",)

    def __init__(self, links: Iterable[Link], unread: int) -> None:
        super().__init__(links)
        self.unread: Final = unread
        """Number of links that were not inspected."""

    @override
    def __repr__(self) -> str:
        return f"InitialLinks({super().__repr__()}, unread={self.unread})"


def read_links(links: object, max_links: int) -> InitialLinks | None:
    """Return the links in `links`, or None if there are none.

    Inspects at most ``max(MAX_LINKS_READ, max_links)`` items: the newest of a sequence,
    or the first of a plain iterable. The remainder of an iterable may be infinite and
    counts as one. Exceptions raised during iteration propagate.
    """
    most = max(MAX_LINKS_READ, max_links)
    if isinstance(links, Sized) and isinstance(links, Reversible):
        newest, unread = _newest(links, most)
    else:
        newest, unread = _first(links, most)
    valid = [link for link in newest if isinstance(link, Link)]
    return InitialLinks(valid, unread) if valid or unread else None


def _newest(links: _SizedReversible, limit: int) -> tuple[list[object], int]:
    read = list(islice(reversed(links), limit))
    read.reverse()
    return read, max(0, len(links) - len(read))


def _first(links: object, limit: int) -> tuple[list[object], int]:
    read = list(islice(links, limit + 1))  # type: ignore[call-overload]  # raises if not iterable
    return read[:limit], len(read) - len(read[:limit])
