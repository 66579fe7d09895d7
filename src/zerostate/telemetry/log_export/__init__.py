"""Capture and export of log records."""
