"""Analyses of a single trace: pure functions that use only the standard library."""
