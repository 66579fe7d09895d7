"""Trials of the detection and diagnosis of incidents."""
