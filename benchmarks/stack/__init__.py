"""Benchmarks of the tracing stack's speed and resource use."""
