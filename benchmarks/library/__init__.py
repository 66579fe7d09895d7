"""Benchmarks of the telemetry library and of `zerostate run`."""
