"""Grouping: which slow and failed requests belong to one fault, and when it began and ended."""
