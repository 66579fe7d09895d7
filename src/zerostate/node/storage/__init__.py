"""Persistent state of a node."""
