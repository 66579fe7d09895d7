"""Supported OpenTelemetry Collector extensions."""
