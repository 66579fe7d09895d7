"""Measurement: what each request spent on each subsystem, and histograms of that over time."""
