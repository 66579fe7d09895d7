"""Comparison of two runs of a program, by test or endpoint."""
