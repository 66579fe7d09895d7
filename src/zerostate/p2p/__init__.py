"""Traced peer-to-peer communication: signed messages, directly and over gossip.

libp2p is loaded lazily, by `open_peer_node`.
"""

from zerostate.p2p.app import open_peer_node as open_peer_node
from zerostate.p2p.config import P2PConfig as P2PConfig
from zerostate.p2p.dht import Stored as Stored
from zerostate.p2p.dht.records import Record as Record
from zerostate.p2p.dht_host import Contact as Contact
from zerostate.p2p.health import HealthReport as HealthReport
from zerostate.p2p.node import PeerNode as PeerNode
from zerostate.p2p.tracing import P2PTracer as P2PTracer
from zerostate.p2p.types import REGISTERED_TYPES as REGISTERED_TYPES
from zerostate.p2p.types import Message as Message
from zerostate.p2p.types import Published as Published

__all__ = [
    "REGISTERED_TYPES",
    "Contact",
    "HealthReport",
    "Message",
    "P2PConfig",
    "P2PTracer",
    "PeerNode",
    "Published",
    "Record",
    "Stored",
    "open_peer_node",
]
