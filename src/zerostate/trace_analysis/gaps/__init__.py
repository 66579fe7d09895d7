"""Gaps: the facts that a service does not send, and what its users lose by that."""
