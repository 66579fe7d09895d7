"""The names of the task network's peers, as all views show them.

A node records the name of a remote peer beside its id, so a peer that has crashed or shares
no spans still has one.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Final

from zerostate.trace_analysis.reading.tables.conventions import NETWORK_KEYS

_PEER_ID: Final = re.compile(r"12D3KooW[1-9A-HJ-NP-Za-km-z]{44}")
"""The id of an Ed25519 key, which every peer has."""

_SHORT_ID_CHARS: Final = 8


def recorded_names(spans: Iterable[Mapping[str, object]]) -> dict[str, str]:
    """Return the names of remote peers by id, from the attributes of spans. The last wins."""
    names = {}
    for attributes in spans:
        peer_id = attributes.get(NETWORK_KEYS["peer"])
        name = attributes.get(NETWORK_KEYS["peer_name"])
        if isinstance(peer_id, str) and isinstance(name, str) and peer_id and name:
            names[peer_id] = name
    return names


def distinct_name(name: str, peer_id: str) -> str:
    """Return the name of a peer whose own name is ambiguous."""
    return f"{name}@{peer_id[-_SHORT_ID_CHARS:]}"


def with_names(message: str, names: Mapping[str, str]) -> str:
    """Replace the peer ids in a message with their names."""
    if not (ids := sorted(filter(None, names), key=len, reverse=True)):
        return message
    # One pass, because a name may itself contain an id.
    pattern = "|".join(map(re.escape, ids))
    return re.sub(rf"\b(?:{pattern})\b", lambda match: names[match[0]], message)


def displayed_peer(stored: str, names: Mapping[str, str]) -> str:
    """Convert ``ID/name`` or a known id to the peer's name. Other names are unchanged."""
    peer_id, _, own_name = stored.partition("/")
    name = own_name or names.get(peer_id)
    if not name or not _PEER_ID.fullmatch(peer_id):
        return stored
    is_ambiguous = any(each == name and key != peer_id for key, each in names.items())
    return distinct_name(name, peer_id) if is_ambiguous else name
