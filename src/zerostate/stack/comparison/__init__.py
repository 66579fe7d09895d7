"""Comparisons of two sets of stored spans, and the evidence for their difference."""
