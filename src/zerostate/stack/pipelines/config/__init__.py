"""Parsing and checks of files in the format of the OpenTelemetry Collector."""
