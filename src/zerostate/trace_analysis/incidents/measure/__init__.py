"""Measurement: from spans to what each request spent on each subsystem, and its summaries."""
