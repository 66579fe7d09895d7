"""Peer network analysis from spans: connections, clock offsets and gossip propagation."""
