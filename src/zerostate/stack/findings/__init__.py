"""Findings: the performance problems of stored traces, ranked over a time range."""
