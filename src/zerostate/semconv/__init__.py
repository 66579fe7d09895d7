"""Semantic conventions: the names of ZeroState's spans, attributes, events and metrics.

The constants are generated from ``registry/*.yaml``. Register a name in the change that
first emits it; an end-to-end test checks that emitted and registered names match.
"""
