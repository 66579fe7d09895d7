"""Benchmarks of the task network."""
