"""Measurement: from spans to what each request spent on each resource, and its summaries."""
