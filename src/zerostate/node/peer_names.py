"""The name of each peer, for everything that a node records or prints.

In a group, this is the name with which the member joined, even if its ``service_name``
has changed since. Any other peer is named by its spans.
"""

from collections.abc import Callable, Mapping
from typing import Final, final

from zerostate.ids import PeerId


@final
class PeerNames:
    """Names a peer as the roster does or, outside a private group, as its returned spans do.

    Attributes:
        members: Returns the names in the current roster.
        local: The name of the local executor, which is in no roster and may return no spans.
    """

    def __init__(self, claimed: Mapping[PeerId, str]) -> None:
        self._claimed: Final = claimed
        self.members: Callable[[], Mapping[PeerId, str]] = dict
        self.local: Mapping[PeerId, str] = {}

    def name_of(self, peer_id: PeerId) -> str | None:
        known = self.members().get(peer_id) or self.local.get(peer_id)
        return known or self._claimed.get(peer_id)

    def all(self) -> dict[PeerId, str]:
        return {**self._claimed, **self.local, **self.members()}
