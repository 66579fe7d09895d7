"""Workloads, clients and servers that several benchmarks share."""
