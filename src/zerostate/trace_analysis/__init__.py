"""Analyses of spans that are already in memory: pure functions, without a store or I/O.

`reading` gives spans their meaning, and the other packages build on it. `incidents` finds
incidents in many traces, and `runs` compares two recorded runs.
"""
