"""Distributed hash table (DHT) for peer records, addresses and capabilities."""

from zerostate.p2p.dht.table import Dht as Dht
from zerostate.p2p.dht.table import Stored as Stored
from zerostate.p2p.dht.table import capability_key as capability_key

__all__ = ["Dht", "Stored", "capability_key"]
