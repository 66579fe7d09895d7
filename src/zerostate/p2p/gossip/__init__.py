"""Publish-subscribe messaging over gossip topics."""
