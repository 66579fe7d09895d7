"""Processors that edit, filter or sample data, under their OpenTelemetry Collector names."""
