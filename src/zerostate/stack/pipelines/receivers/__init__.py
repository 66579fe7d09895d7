"""Receiver settings, under their OpenTelemetry Collector names."""
