"""Analyses of spans that are already in memory: pure functions, without a store or I/O.

The modules of this package analyse a single trace with only the standard library. `incidents`
finds incidents in many traces, and `runs` compares two recorded runs.
"""
